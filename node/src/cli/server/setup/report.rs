//! The text with which `grapevine setup` explains its effects and the next steps.

use std::path::Path;

use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::shell::quote;

use super::logins::ADMIN;
use super::plan::Plan;

/// The URL and the login. `config_file` is that of a node without systemd.
pub(super) fn login(plan: &Plan, password: Option<&str>, config_file: Option<&Path>) -> String {
    let url = &plan.url;
    let reset = match config_file {
        Some(path) => format!("grapevine user add NAME --update --config {}", quoted_path(path)),
        None => "sudo grapevine user add NAME --update".to_owned(),
    };

    match password {
        Some(password) => {
            format!(
                "\nURL:      {url}\nUser:     {ADMIN}\nPassword: {password}\n\nSave the password now. It is not shown again.\n"
            )
        }
        None => {
            format!("\nURL:      {url}\n\nThe passwords are unchanged. To set a new one, run `{reset}`.\n")
        }
    }
}

/// What the new settings mean for existing clients.
pub(super) fn warnings(plan: &Plan) -> Vec<String> {
    let mut warnings: Vec<String> = Vec::new();
    let before = &plan.before;

    if !before.http.has_tls() || before.http.users.as_os_str().is_empty() {
        warnings.push(
            "The node now rejects plain HTTP and requests without a login, also from this host. Existing senders may drop \
             their lines until you give them the HTTPS URL, the CA and a token; see `grapevine help server`. Syslog, GELF \
             and `serve --agent` are not affected."
                .to_owned(),
        );
    } else if plan.previous_listen.port() != plan.listen.port() {
        warnings.push(
            "The port has changed. Update the senders that have not joined with a token, and Grafana."
                .to_owned(),
        );
    }

    if !before.http.has_tls() && before.server.data_dir.join("cluster").exists() {
        warnings.push(
            "All nodes of a cluster need the same CA and users; see `grapevine help server`.".to_owned(),
        );
    }
    warnings
}

/// The commands to run next. `config_file` is that of a node without systemd.
pub(super) fn next_steps(plan: &Plan, config_file: Option<&Path>) -> String {
    let tenant = if plan.after.server.tenancy == Tenancy::Header { " --org-id TENANT" } else { "" };
    let receivers = plan.after.rules.receivers.display();
    let alerts = format!("Alerts go to the receivers that you define in {receivers}.");

    let Some(config_file) = config_file else {
        let port = plan.listen.port();
        return format!(
            "\nThe server is ready. Allow TCP port {port} in your firewall.\n{alerts}\nTo add a host, run:\n\n  \
             sudo grapevine host invite{tenant}\n"
        );
    };

    let connection = &plan.connection;
    let mut exports = format!("  export GRAPEVINE_ADDR={}\n", quote(&connection.addr));
    if let Some(path) = &connection.ca_cert {
        exports += &format!("  export GRAPEVINE_CA_CERT={}\n", quoted_path(path));
    }
    exports +=
        &format!("  export GRAPEVINE_BEARER_TOKEN_FILE={}\n", quoted_path(&connection.bearer_token_file));

    format!(
        "\n{alerts}\nStart or restart the node with this command, and any other flags that it had before:\n\n  \
         grapevine serve --config {}\n\nTo add a host, run in another shell:\n\n{exports}  grapevine host invite{tenant}\n",
        quoted_path(config_file)
    )
}

fn quoted_path(path: &Path) -> String {
    quote(&path.to_string_lossy())
}
