//! Tests that the server hears of what the journald of a booted machine discards or cannot give as text.

use super::agent_sandbox::boot;
use crate::harness::until;

#[test]
fn the_server_hears_of_suppressed_messages_and_of_invalid_bytes() {
    let Some(machine) = boot() else { return };
    machine.says(
        "dpkg -i /root/new.deb && grapevine setup && grapevine host invite web-1 | grapevine agent join -",
    );
    let hosts = || machine.says("grapevine host list || true");

    // journald writes its notice with the unit's first message in the next interval.
    machine.says(
        "printf 'Zahlung ung\\374ltig\\n' | systemd-cat -t till
        systemd-run --unit=flood -p LogRateLimitBurst=5 -p LogRateLimitIntervalSec=2s \
            sh -c 'while :; do seq 500; sleep 3; done'",
    );
    until("the loss", || hosts().contains("journal_rate_limit").then_some(()));
    until("the note", || hosts().contains("replaced bytes that are not UTF-8").then_some(()));

    assert!(hosts().contains("losing_lines") && hosts().contains("altered_lines"), "{}", hosts());
    until("the unit's name", || {
        let log = machine.says("journalctl --unit=grapevine-agent");
        log.lines()
            .any(|line| line.contains("journal_rate_limit") && line.contains("flood.service"))
            .then_some(())
    });
}
