//! Invites, admits, revokes and retires hosts.
//!
//! A credential is `gvhost~NAME~TENANT~SECRET`. The host chooses the secret, so it can repeat a request whose response was
//! lost. The nodes store only its hash.

use grapevine_access::hash::{of_token, token_text};
use grapevine_base::clock::rfc3339;
use grapevine_base::policy::HostIdentity;
use grapevine_base::runtime::exec::lock;
use grapevine_pipeline::host_protocol::{CREDENTIAL_PREFIX, JoinRequest, JoinResponse};
use grapevine_ruler::SECOND;

use super::former_names::{check_not_renamed, name_of_proven};
use super::joined::is_proven;
use super::json::{InviteRequest, ProfileChange};
use super::labels::invited_profile;
use super::list::Hosts;
use super::table::{JOINED_MAX, printable};
use crate::metadata::hosts::profile::Profiles;
use crate::metadata::hosts::record::{
    Credential, HostError, HostRecord, HostSettings, Invitation, Kind, Records, Value,
};
use crate::metadata::hosts::sighting::Event;
use crate::replication::registry::{check_source_name, is_secret_of};

/// How many seconds an invitation is valid by default.
const VALID_SECONDS: u64 = 24 * 3600;
const NEW_TOKEN: &str = "run `grapevine host invite` on the server for a new one";

/// What the caller of a change should know.
pub(super) type Warnings = Vec<String>;

impl Hosts {
    /// Stores an invitation under its ID.
    pub(crate) async fn invite(
        &self,
        tenant: &str,
        (id, secret): (&str, &str),
        request: &InviteRequest,
    ) -> Result<Warnings, HostError> {
        if let Some(name) = &request.name {
            check_source_name("host", name).map_err(HostError::Invalid)?;
            if request.is_reusable {
                return Err(HostError::Invalid("an invitation for one name cannot be reusable".to_owned()));
            }
        }

        check_threshold(request.silent_after_seconds)?;
        let profile = invited_profile(request)?;
        let seconds = request.expires_in_seconds.unwrap_or(VALID_SECONDS).min(u32::MAX.into());
        let invitation = Invitation {
            secret_hash: token_text(&of_token(secret)),
            tenant: tenant.to_owned(),
            host: request.name.clone(),
            expires_at: self.env.clock.now().saturating_add(seconds as i64 * SECOND),
            is_reusable: request.is_reusable,
            is_relay: request.is_relay,
            is_closed: false,
        };

        let mut warnings = Warnings::new();
        if let Some(profile) = profile {
            warnings = self.store_invited(id, profile, invitation.expires_at).await?;
        }
        warnings.extend(
            self.change(Kind::Invitation, ("", id), &|_| Ok(Value::Invitation(invitation.clone()))).await?,
        );
        Ok(warnings)
    }

    /// Ends an invitation. The hosts that have joined with it stay.
    pub(crate) async fn close_invitation(&self, id: &str) -> Result<Warnings, HostError> {
        let close = |current: Option<&HostRecord>| {
            let invitation = current.and_then(HostRecord::invitation).cloned();
            let invitation = invitation.ok_or_else(|| HostError::Invalid("unknown invitation".to_owned()))?;

            Ok(Value::Invitation(Invitation { is_closed: true, ..invitation }))
        };

        self.change(Kind::Invitation, ("", id), &close).await
    }

    /// Exchanges an invitation for a credential.
    pub(crate) async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, HostError> {
        // A stranger must not make the other requests wait.
        self.registry.catch_up().await;
        self.find_invitation(request)?;

        let _joining = self.joining.lock().await;
        self.registry.sync().await;
        let (invited_at, invitation) = self.find_invitation(request)?;
        let name = chosen_name(request, &invitation)?;
        let tenant = &invitation.tenant;

        // A host that has its credential keeps it, unless the invitation is meant to replace it.
        let proof = request.proof.as_deref().filter(|_| invitation.host.is_none());
        let known = self.registry.store.known();
        let renamed =
            proof.and_then(|proof| name_of_proven(Records(&known), (tenant, name), &request.secret, proof));
        let name = renamed.unwrap_or(name);
        let current = Records(&known).credential(tenant, name).cloned();
        let kept =
            current.filter(|current| proof.is_some_and(|proof| is_proven(current, &request.secret, proof)));
        let credential = Credential {
            is_revoked: false,
            secret_hash: kept
                .as_ref()
                .map_or_else(|| token_text(&of_token(&request.secret)), |kept| kept.secret_hash.clone()),
            invitation: request.invitation.clone(),
            is_relay: invitation.is_relay,
        };

        let mut warnings = Warnings::new();
        if Records(&self.registry.store.known()).credential(tenant, name) != Some(&credential) {
            self.check_usable(&invitation, &credential)?;
            if let Some(new) = Records(&known).new_name(tenant, name, &credential.secret_hash) {
                return Err(HostError::Conflict(format!(
                    "host `{name}` was renamed to `{new}`; join with a token from `grapevine host invite {new}`"
                )));
            }

            self.prepare_join(tenant, name, &request.invitation).await?;
            let is_free = Records(&self.registry.store.known()).is_expired(tenant, name)
                || Records(&known).renamed_to(tenant, name).is_some();
            let issue = |current: Option<&HostRecord>| {
                let current = current.filter(|record| record.credential().is_some() && !is_free);
                let current = current.filter(|record| record.credential() != kept.as_ref());
                check_replaceable(name, current, invited_at, &invitation)
                    .map(|()| Value::Credential(credential.clone()))
            };
            warnings = self.change_synced(Kind::Credential, (tenant, name), &issue).await?;
        }
        self.confirm(name, &invitation, &credential).await?;
        self.apply_invitations().await?;

        self.with_table(|table, records, now| {
            table.entry(tenant, name, records).map(|row| row.record(Event::Joined, now))
        });
        tracing::info!(host = name, tenant, invitation = request.invitation, "a host joined");
        if let Some(proof) = proof.filter(|_| kept.is_none()) {
            warnings.extend(warn_of_earlier_name(Records(&known), (tenant, name), &request.secret, proof));
        }

        let secret = if kept.is_some() { "" } else { &request.secret };
        Ok(JoinResponse {
            name: name.to_owned(),
            credential: format!("{CREDENTIAL_PREFIX}{name}~{tenant}~{secret}"),
            is_relay: invitation.is_relay,
            warnings,
        })
    }

    /// The invitation whose secret a request has, and when it was written.
    fn find_invitation(&self, request: &JoinRequest) -> Result<(i64, Invitation), HostError> {
        let record = self.registry.store.known().get(&Kind::Invitation.key("", &request.invitation)).cloned();

        record
            .and_then(|record| Some((record.at, record.invitation()?.clone())))
            .filter(|(_, invitation)| is_secret_of(&request.invitation_secret, &invitation.secret_hash))
            .ok_or_else(|| HostError::Denied(format!("the server does not know this token; {NEW_TOKEN}")))
    }

    fn check_usable(&self, invitation: &Invitation, credential: &Credential) -> Result<(), HostError> {
        if invitation.is_closed || !invitation.is_reusable && self.uses(&credential.invitation) > 0 {
            return Err(HostError::Denied(format!("the token was already used, or revoked; {NEW_TOKEN}")));
        }
        if self.env.clock.now() > invitation.expires_at {
            let time = rfc3339(invitation.expires_at / SECOND * SECOND);
            return Err(HostError::Denied(format!("the token expired at {time}; {NEW_TOKEN}")));
        }

        let entries = self.registry.store.known();
        if Records(&entries).credentials().filter(|(_, known)| !known.is_revoked).count() >= JOINED_MAX {
            return Err(HostError::Full);
        }
        Ok(())
    }

    /// The number of valid credentials that were issued for an invitation.
    fn uses(&self, invitation: &str) -> usize {
        let entries = self.registry.store.known();
        let credentials = entries.values().filter_map(HostRecord::credential);

        credentials.filter(|credential| credential.invitation == invitation && !credential.is_revoked).count()
    }

    /// Checks that no other node has given away the name or a single-use invitation meanwhile. Each node sends its credential
    /// before it checks, so at least one of two sees the other's.
    async fn confirm(
        &self,
        name: &str,
        invitation: &Invitation,
        credential: &Credential,
    ) -> Result<(), HostError> {
        if Records(&self.registry.store.known()).credential(&invitation.tenant, name) != Some(credential) {
            return Err(HostError::Unavailable(format!(
                "another host has joined as `{name}` at the same time"
            )));
        }
        if invitation.is_reusable || invitation.is_closed {
            return Ok(());
        }

        if self.uses(&credential.invitation) > 1 {
            self.retire(&invitation.tenant, name).await?;
            return Err(HostError::Denied(format!(
                "another host has used the token at the same time; {NEW_TOKEN}"
            )));
        }
        self.close_invitation(&credential.invitation).await.map(drop)
    }

    /// Checks a credential, without its prefix.
    pub(crate) async fn authenticate(&self, credential: &str) -> Result<HostIdentity, HostError> {
        self.registry.catch_up().await;
        self.profiles.catch_up().await;

        let mut parts = credential.splitn(3, '~');
        let [name, tenant, secret] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let is_own = |known: &&Credential| is_secret_of(secret, &known.secret_hash);
        let before = self.registry.store.known();
        let name = Records(&before).new_name(tenant, name, &token_text(&of_token(secret))).unwrap_or(name);
        let mut entries = before.clone();
        if Records(&entries).is_expired(tenant, name)
            && Records(&entries).credential(tenant, name).filter(is_own).is_some()
        {
            Box::pin(self.readmit(tenant, name)).await?;
            entries = self.registry.store.known();
        }

        let known = Records(&entries).credential(tenant, name);
        let text = match known.filter(is_own) {
            Some(known) if !known.is_revoked || injected::is("admits-revoked-hosts") => {
                return Ok(HostIdentity {
                    tenant: tenant.to_owned(),
                    name: name.to_owned(),
                    is_relay: known.is_relay,
                });
            }
            Some(_) => format!("host `{name}` was revoked or retired"),
            None => "the host credential is unknown or was replaced".to_owned(),
        };

        if known.is_some() {
            self.with_table(|table, _, now| {
                table.get(tenant, name).map(|row| row.record(Event::Rejected, now))
            });
        } else {
            self.unknown.record(tenant, name);
            self.first_host.notify_one();
        }
        let name: &str = if known.filter(is_own).is_some() { name } else { "NAME" };
        Err(HostError::Denied(format!("{text}; join again with a token from `grapevine host invite {name}`")))
    }

    /// Invalidates a host's credential.
    pub(crate) async fn revoke(&self, tenant: &str, name: &str) -> Result<Warnings, HostError> {
        self.registry.sync().await;
        check_not_renamed(Records(&self.registry.store.known()), tenant, name)?;

        let revoke = |current: Option<&HostRecord>| match current.and_then(HostRecord::credential) {
            Some(credential) => Ok(Value::Credential(Credential { is_revoked: true, ..credential.clone() })),
            None => self
                .order(tenant, name)
                .and_then(|_| Err(not_joined(name, "it has no credential of its own"))),
        };

        self.change_synced(Kind::Credential, (tenant, name), &revoke).await
    }

    /// Revokes a host, and removes it from the list until something arrives under its name again.
    pub(crate) async fn retire(&self, tenant: &str, name: &str) -> Result<Warnings, HostError> {
        self.refresh().await;
        let entries = self.registry.store.known();
        let is_expired = Records(&entries).is_expired(tenant, name);
        if !is_expired {
            self.order(tenant, name)?;
        }

        if is_expired
            || Records(&entries).credential(tenant, name).is_some_and(|credential| !credential.is_revoked)
        {
            self.revoke(tenant, name).await?;
        }
        self.clear_settings(tenant, name).await?;

        let order = self.order(tenant, name).unwrap_or(i64::MIN).max(self.env.clock.now());
        let warnings = self.change(Kind::Retired, (tenant, name), &|_| Ok(Value::Retired { order })).await?;
        self.with_table(|table, records, _| table.apply(records));
        Ok(warnings)
    }

    /// Changes the settings that are given. If none is, the host returns to the defaults, and keeps its labels.
    pub(crate) async fn set(
        &self,
        tenant: &str,
        name: &str,
        new: HostSettings,
    ) -> Result<Warnings, HostError> {
        self.prepare_change(tenant, name).await?;
        check_threshold(new.silent_after_seconds)?;
        if new.budget.is_some() && Records(&self.registry.store.known()).credential(tenant, name).is_none() {
            return Err(not_joined(name, "its lines cannot be delayed separately"));
        }

        let is_temporary = Profiles(&self.profiles.store.known())
            .stored(tenant, name)
            .is_some_and(|profile| profile.retire_after_seconds.is_some());
        if is_temporary && new == HostSettings::default() {
            let never = ProfileChange { retire_after_seconds: Some(0), ..ProfileChange::default() };
            Box::pin(self.set_profile(tenant, name, &never)).await?;
        }

        let set = |current: Option<&HostRecord>| {
            let old = current
                .filter(|_| new != HostSettings::default())
                .map(HostRecord::settings)
                .unwrap_or_default();

            Ok(Value::Settings(HostSettings {
                silent_after_seconds: new.silent_after_seconds.or(old.silent_after_seconds),
                budget: new.budget.or(old.budget),
            }))
        };
        self.change(Kind::Settings, (tenant, name), &set).await
    }

    /// Checks that a host is listed, and brings its settings up to date.
    pub(super) async fn prepare_change(&self, tenant: &str, name: &str) -> Result<(), HostError> {
        self.refresh().await;
        self.order(tenant, name)?;

        self.apply_invitations().await
    }

    /// Fetches the hosts that only other nodes know so far.
    pub(crate) async fn refresh(&self) {
        if let Some(replication) = &self.replication {
            tokio::join!(
                self.registry.sync(),
                self.profiles.sync(),
                Box::pin(replication.sync_store(self)),
                Box::pin(replication.sync_store(&*self.unknown))
            );
        }
        self.with_table(|table, records, _| table.apply(records));
    }

    /// The order of a listed host's latest event.
    pub(super) fn order(&self, tenant: &str, name: &str) -> Result<i64, HostError> {
        let order = lock(&self.table).get(tenant, name).map(|row| row.seen.order());

        order.ok_or_else(|| HostError::Unknown(printable(name)))
    }

    pub(super) async fn change(
        &self,
        kind: Kind,
        host: (&str, &str),
        next: NextValue<'_>,
    ) -> Result<Warnings, HostError> {
        self.registry.sync().await;
        self.change_synced(kind, host, next).await
    }

    async fn change_synced(
        &self,
        kind: Kind,
        (tenant, name): (&str, &str),
        next: NextValue<'_>,
    ) -> Result<Warnings, HostError> {
        let next = |current: Option<&HostRecord>, at: i64| Ok(HostRecord { at, value: next(current)? });
        let stored = Box::pin(self.registry.update_synced(kind.key(tenant, name), next)).await?;

        Ok(self.registry.warn_of_missing_nodes(stored, "cluster", "hosts"))
    }
}

/// Derives the new value of an entry from the current one.
type NextValue<'a> = &'a (dyn Fn(Option<&HostRecord>) -> Result<Value, HostError> + Sync);

fn check_threshold(silent_after_seconds: Option<u64>) -> Result<(), HostError> {
    match silent_after_seconds {
        Some(0) => {
            Err(HostError::Invalid("the threshold for silence must be at least one second".to_owned()))
        }
        _ => Ok(()),
    }
}

pub(super) fn not_joined(name: &str, consequence: &str) -> HostError {
    HostError::Conflict(format!("host `{}` has not joined with a token, so {consequence}", printable(name)))
}

/// Checks a request, and returns the name under which it joins.
fn chosen_name<'a>(request: &'a JoinRequest, invitation: &'a Invitation) -> Result<&'a str, HostError> {
    let secret = &request.secret;
    if !(32..=128).contains(&secret.len())
        || !secret.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    {
        return Err(HostError::Invalid(
            "the secret must have 32 to 128 ASCII letters, digits, `-` and `_`".to_owned(),
        ));
    }

    let name = request.name.as_ref().or(invitation.host.as_ref()).unwrap_or(&request.default_name);
    check_source_name("host", name)
        .map_err(|error| HostError::Invalid(format!("{error}; choose one with --name")))?;

    match &invitation.host {
        Some(only) if only != name => {
            Err(HostError::Invalid(format!("the token is only for the host `{only}`")))
        }
        _ => Ok(name),
    }
}

/// Warns a machine that joins under a new name while it has another host's credential. Only its owner knows if it is a clone.
fn warn_of_earlier_name(
    records: Records<'_>,
    (tenant, name): (&str, &str),
    secret: &str,
    proof: &str,
) -> Option<String> {
    let ((_, earlier), _) = records.credentials().find(|((own, other), credential)| {
        *own == tenant && *other != name && is_proven(credential, secret, proof)
    })?;

    Some(format!(
        "this machine had the credential of the host `{earlier}`, which stays listed with its labels and settings; unless this \
         is a clone, run `grapevine host retire {earlier}` on the server"
    ))
}

/// A token that many hosts share must neither take over one of them, nor readmit one that was revoked.
fn check_replaceable(
    name: &str,
    current: Option<&HostRecord>,
    invited_at: i64,
    invitation: &Invitation,
) -> Result<(), HostError> {
    let Some(current) = current else { return Ok(()) };
    let reason = match current.credential().is_some_and(|credential| credential.is_revoked) {
        true if invited_at < current.at => "was revoked after this token was created",
        false if invitation.host.is_none() => "has already joined",
        _ => return Ok(()),
    };

    Err(HostError::Conflict(format!(
        "host `{name}` {reason}; choose another name with --name, or replace it with a token from \
         `grapevine host invite {name}`"
    )))
}
