//! `grapevine user`: adds, lists and removes the users in the users file, and creates their tokens.

pub(crate) mod document;
pub(crate) mod file;
mod selectors;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use grapevine_access::hash::{PasswordHash, new_token, of_token, token_text};
use grapevine_access::principal::{NAME_BYTES_MAX, Privilege, is_valid_name};
use grapevine_access::users::Credentials;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::tenant::{SINGLE_TENANT, tenants};

use self::document::{Changes, Document};
use super::hash::read_password;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::print;
use crate::cli::output::table::TableArgs;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::service::Place;

/// Arguments of `grapevine user`.
#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

/// The subcommands of `grapevine user`.
#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user with a password, which is read from the terminal or from standard input.
    Add(AddArgs),
    /// List the users and groups with their tenants, permissions and selectors.
    List {
        #[command(flatten)]
        file: FileArgs,
        #[command(flatten)]
        table: TableArgs,
    },
    /// Remove a user.
    Remove(NameArgs),
    /// Print a new token for a user, which replaces the previous one. With --permission, a missing user is created.
    Token(GrantArgs),
}

#[derive(Debug, Args)]
struct FileArgs {
    /// Users file [default: `http.users` of the configuration, or else of the systemd service].
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// Name of the user.
    name: String,
    #[command(flatten)]
    file: FileArgs,
}

#[derive(Debug, Args)]
struct GrantArgs {
    /// Tenant that the user may access, or `*` for all; can be repeated [default: the tenant of a single-tenant node].
    #[arg(long = "tenant", value_name = "TENANT", value_delimiter = ',', value_parser = tenant)]
    tenants: Vec<String>,
    /// What the user may do; can be repeated [default for `add`: read].
    #[arg(
        long = "permission",
        value_name = "PERMISSION",
        value_delimiter = ',',
        value_parser = Privilege::ALL.map(Privilege::name)
    )]
    permissions: Vec<String>,
    /// Limit the user to the streams that match a selector, such as '{host="web-1"}'; can be repeated [default: all streams].
    #[arg(long = "selector", value_name = "SELECTOR")]
    selectors: Vec<String>,
    #[command(flatten)]
    user: NameArgs,
}

#[derive(Debug, Args)]
struct AddArgs {
    /// Change the user if it exists: set the password, and replace the tenants, permissions or selectors that are given.
    #[arg(long)]
    update: bool,
    /// Do not set a password: for a user who logs in through a trusted proxy, or to keep the password with --update.
    #[arg(long)]
    no_password: bool,
    #[command(flatten)]
    grant: GrantArgs,
}

fn tenant(text: &str) -> Result<String, &'static str> {
    let is_valid = text == "*" || tenants(Tenancy::Header, Some(text)).is_ok_and(|names| names == [text]);
    is_valid.then(|| text.to_owned()).ok_or("not a valid tenant name")
}

fn usage(message: String) -> ExitError {
    ExitError { exit: Exit::Usage, message }
}

/// Runs the command.
///
/// # Errors
/// The file cannot be found, read or written, or the change would make it invalid.
pub(crate) fn run(args: &UserArgs) -> Result<Exit> {
    match &args.command {
        UserCommand::Add(args) => add(args)?,
        UserCommand::List { file, table } => list(file, *table)?,
        UserCommand::Remove(args) => remove(args)?,
        UserCommand::Token(args) => token(args)?,
    }
    Ok(Exit::Done)
}

fn add(args: &AddArgs) -> Result<()> {
    let (name, target) = (&args.grant.user.name, Target::find(&args.grant.user.file)?);
    let change = |document: &mut Document, password: Option<String>| {
        ensure!(
            args.update || !document.has(name),
            usage(format!("user `{name}` already exists; pass --update to change it"))
        );
        target.set(document, &args.grant, password.map(|hash| ("password", hash)))
    };
    let mut password = None;
    if !args.no_password {
        // Report a mistake before the password is typed.
        let mut trial = Document::parse(&file::read(&target.path)?.unwrap_or_default())
            .map_err(|error| target.invalid(&error))?;
        change(&mut trial, None)?;
        password = Some(PasswordHash::new(&read_password()?)?.to_text());
    }
    target.edit(|document| change(document, password))?;
    target.check_selectors(&args.grant);
    if args.no_password && !args.update && args.grant.user.file.file.is_some() {
        eprintln!(
            "A node without `http.user_header` rejects a file in which a user has no password or token."
        );
    }
    Ok(())
}

fn token(args: &GrantArgs) -> Result<()> {
    let (name, target, token) = (&args.user.name, Target::find(&args.user.file)?, new_token()?);
    target.edit(|document| {
        // Otherwise a misspelled name would create a user, and leave the token valid that was to be replaced.
        ensure!(
            document.has(name) || !args.permissions.is_empty(),
            usage(format!(
                "there is no user `{name}`; to create one, pass its permissions, as in --permission push"
            ))
        );
        target.set(document, args, Some(("token", token_text(&of_token(&token)))))
    })?;
    print(format!("{token}\n"))?;

    target.check_selectors(args);
    Ok(())
}

fn remove(args: &NameArgs) -> Result<()> {
    let name = &args.name;
    Target::find(&args.file)?.edit(|document| {
        ensure!(
            document.remove(name),
            usage(format!("there is no user `{name}`; see `grapevine user list`"))
        );
        Ok(format!("Removed user `{name}`."))
    })
}

fn list(args: &FileArgs, table: TableArgs) -> Result<()> {
    let target = Target::find(args)?;
    let missing = || usage(format!("the users file `{}` does not exist", target.path.display()));
    let text = file::read(&target.path)?.ok_or_else(missing)?;
    let document = Document::parse(&text).map_err(|error| target.invalid(&error))?;
    document.to_checked_text(target.credentials).map_err(|error| target.invalid(&error))?;
    let mut rows = vec![["NAME", "LOGIN", "TENANTS", "PERMISSIONS", "SELECTORS"].map(str::to_owned)];
    rows.extend(document.rows());
    print(table.format(&rows))
}

/// The users file that a command applies to, and what is known about the node that reads it.
struct Target {
    path: PathBuf,
    tenancy: Tenancy,
    credentials: Credentials,
    /// Whether the node reads a copy that systemd makes when the service starts.
    needs_restart: bool,
    /// Whether the node is the systemd service.
    is_service: bool,
}

impl Target {
    fn find(args: &FileArgs) -> Result<Self> {
        if let Some(path) = args.file.clone() {
            return Ok(Target {
                path,
                tenancy: Tenancy::Single,
                credentials: Credentials::Optional,
                needs_restart: false,
                is_service: false,
            });
        }
        let node = Place::with_unit(&args.config)?;
        let http = &node.config.http;
        ensure!(
            !http.users.as_os_str().is_empty(),
            usage("`http.users` is not set; set it to the path of the users file, or pass --file".to_owned())
        );
        Ok(Target {
            path: http.users.clone(),
            tenancy: node.config.server.tenancy,
            credentials: if http.user_header.is_empty() {
                Credentials::Required
            } else {
                Credentials::Optional
            },
            needs_restart: node.is_credential("http.users", &http.users),
            is_service: node.is_service,
        })
    }

    /// Warns about selectors without streams. The node is not asked if the command does not name the user's tenants.
    fn check_selectors(&self, args: &GrantArgs) {
        if args.selectors.is_empty() {
            return;
        }

        let is_named = !args.tenants.is_empty() && args.tenants.iter().all(|tenant| tenant != "*");
        let node =
            (is_named || self.tenancy == Tenancy::Single).then(|| selectors::connection(self.is_service));
        selectors::check(
            &args.selectors,
            if is_named { &args.tenants } else { &[] },
            node.flatten().as_ref(),
        );
    }

    fn invalid(&self, error: &str) -> ExitError {
        usage(format!("the users file `{}` is invalid: {error}", self.path.display()))
    }

    /// Creates or changes a user, and returns a sentence that says so.
    fn set(
        &self,
        document: &mut Document,
        args: &GrantArgs,
        secret: Option<(&'static str, String)>,
    ) -> Result<String> {
        let name = &args.user.name;
        let (tenants, permissions) = (args.tenants.clone(), args.permissions.clone());
        let mut changes = Changes { secret, tenants, permissions, selectors: args.selectors.clone() };
        if document.has(name) {
            document.set(name, changes).map_err(|error| self.invalid(error))?;
            return Ok(format!("Updated user `{name}`."));
        }
        ensure!(
            is_valid_name(name) && !name.contains(':'),
            usage(format!(
                "invalid user name {name:?}; use 1 to {NAME_BYTES_MAX} bytes without `:`, control characters or \
                 surrounding spaces"
            ))
        );
        if changes.tenants.is_empty() {
            ensure!(
                self.tenancy == Tenancy::Single,
                usage("the node has several tenants; pass --tenant NAME, or --tenant '*' for all".to_owned())
            );
            changes.tenants.push(SINGLE_TENANT.to_owned());
        }
        if changes.permissions.is_empty() {
            changes.permissions.push("read".to_owned());
        }
        let (tenants, permissions) = (changes.tenants.join(", "), changes.permissions.join(", "));
        document.set(name, changes).map_err(|error| self.invalid(error))?;
        Ok(format!("Added user `{name}` (tenants: {tenants}; permissions: {permissions})."))
    }

    /// Applies a change to the file if the result is valid. `change` returns a sentence that describes it.
    fn edit(&self, change: impl FnOnce(&mut Document) -> Result<String>) -> Result<()> {
        let (locked, path) = (file::Locked::open(&self.path)?, self.path.display());
        let before = file::read(&self.path)?;
        let mut document =
            Document::parse(before.as_deref().unwrap_or_default()).map_err(|error| self.invalid(&error))?;
        let summary = change(&mut document)?;
        let unchanged =
            |error: String| usage(format!("`{path}` was not changed, because it would be invalid: {error}"));
        locked.replace(&document.to_checked_text(self.credentials).map_err(unchanged)?)?;
        eprintln!("{summary}");
        if before.is_none() {
            eprintln!(
                "Created `{path}`, which only its owner can read. Make sure that the node can read it."
            );
        }
        if self.needs_restart {
            eprintln!(
                "The service reads a copy of `{path}`. Run `systemctl restart grapevine` to apply the change."
            );
        }
        eprintln!("Each node has its own users file. In a cluster, copy `{path}` to the other nodes.");
        Ok(())
    }
}
