//! Obtains the host's credential, or has the server confirm the one that it has.
//!
//! The host's secret is saved before it is sent, so a request whose response is lost can be repeated with a single-use token.
//! An existing credential is replaced only after the server has issued another.

use anyhow::{Context, Result};
use grapevine_agent::discovery::host_name;
use grapevine_pipeline::host_protocol::JoinRequest;
use grapevine_server::hosts::joined::proof;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::layout::{self, Layout};
use super::request::{self, Invitation, Verdict};
use crate::cli::exit::{self, Exit};
use crate::cli::output::terminal::eprint_row;

/// A host that has a credential.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    /// The URL that has responded, or `None` if the host had joined before and the server is unreachable.
    pub(super) url: Option<String>,
}

/// The content of `agent-join.json`.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The join that gave the current credential.
    joined: Option<Join>,
    /// A later join that has not succeeded.
    pending: Option<Join>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Join {
    /// A hash of the token's secret, which is not kept because it may admit further hosts.
    invitation: u64,
    secret: String,
    /// The name that the server has given, and the machine's host name at that time.
    name: String,
    machine: String,
}

impl Record {
    fn load(layout: &Layout) -> Result<Record> {
        let path = layout.join_record();
        let Some(text) = layout::read(&path)? else { return Ok(Record::default()) };

        serde_json::from_str(&text)
            .with_context(|| format!("`{}` is damaged; delete it, and join with a new token", path.display()))
    }

    fn save(&self, layout: &Layout) -> Result<()> {
        layout::write(&layout.join_record(), &serde_json::to_string(self)?)
    }
}

/// The name under which the host has joined, if that is recorded.
pub(super) fn name(layout: &Layout) -> Option<String> {
    Some(Record::load(layout).ok()?.joined?.name)
}

pub(super) async fn establish(layout: &Layout, server: &Invitation, name: Option<String>) -> Result<Host> {
    let token = &server.token;
    let mut record = Record::load(layout)?;
    let invitation = xxh3_64(token.secret().as_bytes());
    let certificates = request::certificates(token);

    let is_same =
        |join: &Join| join.invitation == invitation && name.as_ref().is_none_or(|name| *name == join.name);
    let same = record.joined.clone().filter(is_same);
    let credential = layout::read(&layout.credential())?.map(|text| text.trim().to_owned());
    let has_certificates = certificates.is_none() || layout.certificates().exists();

    // The server may have been restored from a backup that lacks the host.
    let mut unconfirmed_name: Option<String> = None;
    if let (Some(join), Some(credential), true) = (&same, &credential, has_certificates) {
        match request::check_credential(server, credential).await? {
            Verdict::Accepted(url) => {
                eprint_row(&format!("This host has already joined as `{}`.", join.name));
                return Ok(Host { name: join.name.clone(), url: Some(url) });
            }
            Verdict::Rejected => {}
            Verdict::Unknown => unconfirmed_name = Some(join.name.clone()),
        }
    }

    let is_repeated = same.is_some();
    let earlier = same.or(record.pending.take().filter(|join| join.invitation == invitation));
    let secret = earlier.map_or_else(new_secret, |join| join.secret);
    let machine = host_name();
    // A host keeps its name when it joins again. A clone that has got another host name does not.
    let default_name = record
        .joined
        .as_ref()
        .filter(|join| join.machine == machine)
        .map_or(&machine, |join| &join.name)
        .clone();
    let join = Join { invitation, secret: secret.clone(), name: String::new(), machine };
    if !is_repeated {
        record.pending = Some(join.clone());
        record.save(layout)?;
    }

    let current_secret = credential.as_deref().and_then(|credential| credential.rsplit('~').next());
    let request = JoinRequest {
        invitation: token.name.clone(),
        invitation_secret: token.secret().to_owned(),
        name,
        default_name,
        secret,
        proof: current_secret.map(|current| proof(current, &join.secret)),
    };

    let (url, response) = match (request::join(server, &request).await, unconfirmed_name) {
        (Err(error), Some(name)) if exit::of(&error) == Exit::Unreachable => {
            eprint_row(&format!("This host has already joined as `{name}`."));
            eprint_row(&format!("warning: the server has not confirmed that: {error:#}"));
            return Ok(Host { name, url: None });
        }
        (joined, _) => joined?,
    };

    let kept_secret = current_secret.filter(|_| response.credential.ends_with('~'));
    if let Some(certificates) = certificates {
        layout::write(&layout.certificates(), &certificates)?;
    }
    layout::write(
        &layout.credential(),
        &format!("{}{}\n", response.credential, kept_secret.unwrap_or_default()),
    )?;

    let secret = kept_secret.map_or(join.secret, str::to_owned);
    Record { joined: Some(Join { name: response.name.clone(), secret, ..join }), pending: None }
        .save(layout)?;

    eprint_row(&format!(
        "Joined as the {} `{}`.",
        if response.is_relay { "relay" } else { "host" },
        response.name
    ));
    response.warnings.iter().for_each(|warning| eprint_row(&format!("warning: {warning}")));
    Ok(Host { name: response.name, url: Some(url) })
}

/// 128 random bits. The credential is part of every request, so it should be short.
fn new_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}
