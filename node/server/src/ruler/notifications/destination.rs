//! Destinations of notifications. Each has its own queue: a webhook, or one mailbox of a receiver.

use grapevine_ruler::message::alerts_max;
use lettre::message::Mailbox;

use super::receivers::{Receiver, Receivers, Way};

#[derive(Clone, Debug)]
pub(crate) struct Destination<'r> {
    /// Names the queue. It is the receiver's name, followed by the address if the receiver has several mailboxes.
    pub(crate) name: String,
    pub(crate) receiver_name: &'r str,
    pub(crate) receiver: &'r Receiver,
    pub(crate) mailbox: Option<&'r Mailbox>,
}

impl Destination<'_> {
    pub(crate) fn wants(&self, tenant: &str) -> bool {
        self.receiver.tenants.is_empty() || self.receiver.tenants.iter().any(|wanted| wanted == tenant)
    }

    /// The most alerts that one notification can show.
    pub(crate) fn alerts_max(&self) -> usize {
        match &self.receiver.way {
            Way::Mail(..) => alerts_max(None),
            Way::Webhook(webhook) => alerts_max(Some(webhook.form)),
        }
    }
}

impl Receivers {
    pub(crate) fn destinations(&self) -> Vec<Destination<'_>> {
        let mut destinations = Vec::new();
        for (receiver_name, receiver) in &self.list {
            let only = Destination { name: receiver_name.clone(), receiver_name, receiver, mailbox: None };
            match &receiver.way {
                Way::Mail(_, mailboxes) if mailboxes.len() > 1 => {
                    destinations.extend(mailboxes.iter().map(|mailbox| Destination {
                        name: format!("{receiver_name} <{}>", mailbox.email),
                        mailbox: Some(mailbox),
                        ..only.clone()
                    }));
                }
                _ => destinations.push(only),
            }
        }
        destinations
    }
}
