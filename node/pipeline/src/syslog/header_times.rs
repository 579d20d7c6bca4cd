//! Applies `use_incoming_timestamp` to the messages of a listener.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use super::message::Message;
use crate::timestamp::{Choice, SenderClocks};

/// Chooses between the time in a header and the arrival time.
#[derive(Debug, Default)]
pub struct HeaderTimes {
    clocks: Mutex<SenderClocks>,
}

impl HeaderTimes {
    /// The time for a message whose header has a timestamp. Without a `setting`, that is kept if it is plausible.
    pub fn choose(&self, setting: Option<bool>, message: &Message, sender: IpAddr, arrival: i64) -> Choice {
        match (setting, message.time) {
            (Some(false), _) => Choice::Arrival,
            (_, None) => Choice::WrongClock,
            (Some(true), Some(stated)) => Choice::Own(stated.time),
            (None, Some(stated)) => {
                let host = message.header.get("hostname").map_or("", String::as_str);

                self.clocks
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .decide(sender, host, stated, arrival)
            }
        }
    }
}
