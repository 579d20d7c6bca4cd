//! Updates the URLs of a server whose IP address has changed.
//!
//! An address that no interface has may be that of a router in front. It is removed only if it is known to have been this host's.

use std::net::IpAddr;

use super::names::{self, Names};

/// What is known about this host's addresses at the previous `grapevine setup`.
#[derive(Debug)]
pub(super) struct Earlier {
    /// Some of the addresses that it had.
    pub(super) own: Vec<String>,
    /// The names in the certificate, which include all of its addresses, or `None` if the operator has issued it.
    pub(super) certified: Option<Vec<String>>,
}

/// A change to the hosts in the URLs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Update {
    pub(super) added: Vec<String>,
    pub(super) removed: Vec<String>,
    /// They stay, although the added ones may have replaced them.
    pub(super) uncertain: Vec<String>,
}

impl Update {
    /// `hosts` are those in the URLs with the node's port.
    pub(super) fn new(hosts: &[String], detected: &Names, earlier: &Earlier) -> Update {
        let foreign = hosts.iter().filter(|host| is_address(host) && !detected.all.contains(host));
        let (removed, uncertain): (Vec<String>, Vec<String>) =
            foreign.cloned().partition(|host| earlier.own.contains(host));

        let is_new =
            |address: &String| earlier.certified.as_ref().is_some_and(|names| !names.contains(address));
        let added: Vec<String> = (detected.advertised.iter())
            .filter(|address| is_address(address) && !hosts.contains(address))
            .filter(|address| !removed.is_empty() || !uncertain.is_empty() && is_new(address))
            .cloned()
            .collect();

        let uncertain = if added.is_empty() { Vec::new() } else { uncertain };
        Update { added, removed, uncertain }
    }
}

/// Whether a name is an IP address that other hosts can use.
pub(super) fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() && !names::is_loopback(name)
}

#[cfg(test)]
mod tests {
    use super::{Earlier, Names, Update};

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_new_address_replaces_only_one_that_this_host_had() {
        let detected = Names { advertised: list("logs 10.0.0.2"), all: list("localhost logs 10.0.0.2") };

        for (hosts, own, certified, [added, removed, uncertain]) in [
            ("logs 10.0.0.1", "10.0.0.1", "10.0.0.1", ["10.0.0.2", "10.0.0.1", ""]),
            ("logs 10.0.0.1", "", "10.0.0.1", ["10.0.0.2", "", "10.0.0.1"]),
            ("logs 10.0.0.2", "10.0.0.2", "10.0.0.2", ["", "", ""]),
            ("192.0.2.1", "", "192.0.2.1 10.0.0.2", ["", "", ""]),
            ("logs", "", "10.0.0.1", ["", "", ""]),
        ] {
            let earlier = Earlier { own: list(own), certified: Some(list(certified)) };
            let expected = Update { added: list(added), removed: list(removed), uncertain: list(uncertain) };

            assert_eq!(Update::new(&list(hosts), &detected, &earlier), expected, "{hosts}");
        }
    }
}
