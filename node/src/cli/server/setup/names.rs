//! Finds the host names and IP addresses at which clients can reach this host.

use std::ffi::CStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;

use rustls::pki_types::DnsName;

/// The number of detected addresses that become URLs. With more, a joining host may wait for more unreachable ones.
const ADVERTISED_ADDRESSES_MAX: usize = 3;

/// The names and addresses of a listener.
#[derive(Debug)]
pub(super) struct Names {
    /// Those that other hosts should use, best first. The list is never empty.
    pub(super) advertised: Vec<String>,
    /// Those for the certificate.
    pub(super) all: Vec<String>,
}

impl Names {
    pub(super) fn detect(listen: IpAddr) -> Self {
        let mut advertised: Vec<String> = Vec::new();
        let mut all: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
        all.extend(parse(&host_name()));

        if !listen.is_loopback() {
            let names = qualified_name().into_iter().chain(parse(&host_name()));
            advertised.extend(names.filter(|name| !is_loopback(name)).take(1));
        }

        if listen.is_unspecified() {
            let mut addresses = interface_addresses();
            addresses.retain(|(_, address)| address.is_ipv4() || listen.is_ipv6());
            all.extend(addresses.iter().map(|(_, address)| address.to_string()));

            // The other interfaces are often container bridges, whose addresses are the same on every host.
            if let Some(default) = default_interface() {
                addresses.retain(|(interface, _)| *interface == default);
            }
            advertised.extend(
                addresses.iter().take(ADVERTISED_ADDRESSES_MAX).map(|(_, address)| address.to_string()),
            );
        } else {
            // The host name may resolve to an address on which the node does not listen.
            advertised.insert(0, listen.to_string());
        }

        if advertised.is_empty() {
            advertised.push(local_address(listen).to_string());
        }
        all.extend(advertised.iter().cloned());
        Names { advertised, all }
    }
}

/// Validates and normalizes a host name or an IP address.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();

    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok(address.to_string()),
        Err(_) if DnsName::try_from(name.as_str()).is_ok() => Ok(name),
        _ => Err("use a host name or an IP address, such as logs.example.net, without a scheme or a port"),
    }
}

pub(super) fn is_loopback(name: &str) -> bool {
    name.split('.').next() == Some("localhost")
        || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// The address at which this host reaches its own listener.
pub(super) fn local_address(listen: IpAddr) -> IpAddr {
    match listen {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    }
}

/// The address for listening on all interfaces: that of IPv4, unless the host has only IPv6.
pub(super) fn any_address() -> IpAddr {
    let addresses = interface_addresses();
    let has_only_ipv6 = !addresses.is_empty() && addresses.iter().all(|(_, address)| address.is_ipv6());

    if has_only_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn qualified_name() -> Option<String> {
    let output = Command::new("hostname").arg("-f").output().ok()?;

    parse(String::from_utf8_lossy(&output.stdout).trim()).ok()
}

/// The interface of the default IPv4 route.
fn default_interface() -> Option<String> {
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;

    routes.lines().find_map(|route| {
        let mut fields = route.split_whitespace();
        let interface = fields.next()?;
        (fields.next()? == "00000000").then(|| interface.to_owned())
    })
}

/// The addresses that are neither loopback nor link-local, each with the name of its interface.
fn interface_addresses() -> Vec<(String, IpAddr)> {
    let mut addresses: Vec<(String, IpAddr)> = Vec::new();
    let mut list: *mut libc::ifaddrs = std::ptr::null_mut();

    // SAFETY: the list is valid from a successful `getifaddrs` until `freeifaddrs`. Each entry has a name, and its address is
    // null or has the type that its family names.
    unsafe {
        if libc::getifaddrs(&raw mut list) != 0 {
            return addresses;
        }

        for entry in std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref()) {
            let socket = entry.ifa_addr;
            let address: IpAddr = match socket.as_ref().map(|socket| i32::from(socket.sa_family)) {
                Some(libc::AF_INET) => {
                    socket.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes().into()
                }
                Some(libc::AF_INET6) => {
                    socket.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into()
                }
                _ => continue,
            };
            addresses.push((CStr::from_ptr(entry.ifa_name).to_string_lossy().into_owned(), address));
        }
        libc::freeifaddrs(list);
    }

    addresses.retain(|(_, address)| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    });
    addresses
}
