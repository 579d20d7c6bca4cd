//! Messages in the formats of real senders, and properties of the parser.

use proptest::prelude::proptest;

use super::{parse, read};

/// 2023-11-14T22:13:20Z
const NOW: i64 = 1_700_000_000_000_000_000;

/// Sender, header, text, and the expected `hostname|app_name|proc_id`. The message is the header followed by the text.
const SAMPLES: &[(&str, &str, &str, &str)] = &[
    (
        "Cisco IOS",
        "<189>",
        "485: *Nov 14 22:13:20.250: %LINK-3-UPDOWN: Interface Gi0/7, changed state to up",
        "||",
    ),
    (
        "Cisco IOS, origin",
        "<189>",
        "91: core1: 000087: Nov 14 2023 22:13:20 CET: %SYS-5-RELOAD: now",
        "core1||",
    ),
    ("Cisco IOS, uptime", "<189>", "12: 3w2d: %SYS-5-CONFIG_I: Configured from console", "||"),
    ("Cisco IOS, no counter", "<189>", ": .Nov 14 22:13:20: %SYS-5-RESTART: System restarted", "||"),
    (
        "Cisco IOS, relayed",
        "<189>Nov 14 22:13:20 10.0.0.2 ",
        "486: Nov 14 22:13:19: %SYS-5-X: y",
        "10.0.0.2||",
    ),
    (
        "Cisco NX-OS",
        "<189>",
        "leaf2: 2023 Nov 14 22:13:20 UTC: %ETHPORT-5-IF_UP: Ethernet1/3 is up",
        "leaf2||",
    ),
    ("Cisco ASA", "<166>Nov 14 2023 22:13:20 asa1 : ", "%ASA-6-302014: Teardown TCP connection 77", "asa1||"),
    (
        "Cisco ASA, colon",
        "<166>Nov 14 2023 22:13:20 asa1: ",
        "%ASA-4-106023: Deny udp src a:10.0.0.1/53",
        "asa1||",
    ),
    ("Cisco ASA, no host", "<166>Nov 14 2023 22:13:20: ", "%ASA-6-305011: Built translation", "||"),
    ("Cisco ASA, no time", "<166>", "%ASA-6-305012: Teardown translation", "||"),
    (
        "Juniper",
        "<28>Nov 14 22:13:20.412 2023 mx1  mib2d[1840]: ",
        "SNMP_TRAP_LINK_DOWN: ifIndex 51",
        "mx1|mib2d|1840",
    ),
    (
        "Juniper, flow",
        "<14>1 2023-11-14T22:13:20.100Z srx1 RT_FLOW - RT_FLOW_SESSION_DENY ",
        r#"[junos@2636.1.1.1.2.26 source-address="192.0.2.7" policy-name="guests"]"#,
        "srx1|RT_FLOW|",
    ),
    ("FortiGate", "<189>", r#"date=2023-11-14 time=22:13:20 devname="fg1" msg="note: denied""#, "||"),
    ("FortiGate, CSV", "<189>", "date=2023-11-14,time=22:13:20,devname=fg1,action=deny", "||"),
    ("MikroTik", "<30>Nov 14 22:13:20 MikroTik ", "user ann logged in from 10.0.0.9 via ssh", "MikroTik||"),
    ("MikroTik, topics", "<30>Nov 14 22:13:20 hap ", "firewall,info input: in:ether1 out:(none)", "hap||"),
    (
        "UniFi AP",
        "<30>Nov 14 22:13:20 attic ",
        "02aabbccddee,U6-Lite-6.5.28+14491: hostapd[77]: joined",
        "attic||",
    ),
    ("UniFi AP, old", "<30>Nov 14 22:13:20 ", "U7LT,02aabbccddee,v4.3.20.11298: kernel: roamed", "||"),
    ("UniFi gateway", "<30>Nov 14 22:13:20 udm udm dnsmasq[31]: ", "DHCPACK(br0) 10.0.0.4", "udm|dnsmasq|31"),
    ("UniFi firewall", "<12>Nov 14 22:13:20 udm ", "[WAN_IN-D-4001] IN=eth8 MAC=02:aa:bb:cc:dd:ee", "udm||"),
    (
        "pfSense",
        "<134>Nov 14 22:13:20 filterlog[4410]: ",
        "5,,,1000000103,igb0,match,block,in,4",
        "|filterlog|4410",
    ),
    ("pfSense, path", "<27>Nov 14 22:13:20 php-fpm[362]: ", "/index.php: login failed", "|php-fpm|362"),
    (
        "ESXi",
        "<166>2023-11-14T22:13:20.071Z esx1.lan Hostd: ",
        "info hostd[2099] [sub=Vimsvc] ok",
        "esx1.lan|Hostd|",
    ),
    (
        "ESXi, kernel",
        "<182>2023-11-14T22:13:20Z esx1 vmkernel: ",
        "cpu3:2097)NMP: path is down",
        "esx1|vmkernel|",
    ),
    (
        "Synology",
        "<14>Nov 14 22:13:20 nas Connection: ",
        "User [ann] from [10.0.0.9] signed in.",
        "nas|Connection|",
    ),
    (
        "Synology, RFC 5424",
        "<14>1 2023-11-14T23:13:20+01:00 nas System - - [synolog@6574 user=\"ann\"][meta sequenceId=\"4\"] \u{feff}",
        "SYSTEM:\tVolume 1 is degraded.",
        "nas|System|",
    ),
    ("Sophos UTM", "<30>", r#"2023:11:14-22:13:20 utm ulogd[88]: id="2001" action="drop""#, "||"),
    ("CEF", "<14>Nov 14 22:13:20 udm ", "CEF:0|Vendor|Product|9.0|400|Client joined|1|src=10.0.0.4", "udm||"),
    ("CEF, relayed", "<14>Nov 14 22:13:20 ids ", "CEF: 0|Vendor|Product|1|7|Scan|5|", "ids||"),
    ("CEF, no host", "<14>Nov 14 22:13:20 ", "CEF:0|Two Words|Product|1|7|Scan|5|", "||"),
    ("JSON", "<14>Nov 14 22:13:20 kiosk ", r#"{"user": "ann", "paid": true}"#, "kiosk||"),
    ("JSON, no host", "<14>Nov 14 22:13:20 ", r#"{"user": "ann"}"#, "||"),
    ("JSON, no header", "<14>", r#"{"level":"info","msg":"a: b"}"#, "||"),
    ("MAC address", "<14>Nov 14 22:13:20 ap ", "aa:bb:cc:dd:ee:ff associated", "ap||"),
    ("URL", "<14>Nov 14 22:13:20 proxy ", "https://example.net/ blocked", "proxy||"),
    ("Python", "<14>", "backup done", "||"),
    ("Python, level", "<11>", "ERROR: disk full", "||"),
    ("Python, basic format", "<12>", "WARNING:root:disk nearly full", "||"),
    ("Python, asctime", "<14>", "2023-11-14 22:13:20,123 shop INFO started", "||"),
    ("Python, ident", "<14>", "shop: started", "|shop|"),
    ("Python, process", "<14>shop[12]: ", "started", "|shop|12"),
    ("Python, number", "<14>", "1 file was copied to the archive today", "||"),
    ("rsyslog", "<38>Nov  4 22:13:20 web1 postfix/smtpd[901]: ", "connect from a", "web1|postfix/smtpd|901"),
    ("rsyslog, precise", "<38>2023-11-14T22:13:20.123456+00:00 web1 su: ", " indented", "web1|su|"),
    ("rsyslog, repeats", "<38>Nov 14 22:13:20 ", "last message repeated 4 times", "||"),
    ("syslog-ng", "<38>Nov 14 22:13:20 s_local@db1 sshd[7]: ", "Accepted key", "s_local@db1|sshd|7"),
    (
        "syslog-ng, RFC 5424",
        "<38>1 2023-11-14T22:13:20+00:00 db1 sshd 7 - [meta sequenceId=\"1\"] ",
        "x",
        "db1|sshd|7",
    ),
    ("BusyBox", "<13>Nov 14 22:13:20 udhcpc: ", "lease of 10.0.0.4 obtained", "|udhcpc|"),
    ("IPv6 host", "<13>Nov 14 22:13:20 2001:db8::7 cron: ", "ran", "2001:db8::7|cron|"),
    ("no data field", "<14>1 - lax app 7 - ", "[42]: ledger was closed", "lax|app|7"),
    ("no data field, thread", "<14>1 - lax app web.1 - ", "[main] started", "lax|app|web.1"),
    ("no data field, arrow", "<14>1 - lax app - - ", "--> GET /", "lax|app|"),
    ("no message ID", "<14>1 - lax app 7 ", "door was opened", "lax|app|7"),
    ("no process", "<14>1 - lax app ", "door was opened", "lax|app|"),
    ("broken data", "<14>1 - lax app - - ", "[a b=\"never closed", "lax|app|"),
];

#[test]
fn messages_of_real_senders_keep_their_text() {
    for (sender, header, text, fields) in SAMPLES {
        let message = read(&format!("{header}{text}"), NOW).unwrap();
        let found = ["hostname", "app_name", "proc_id"]
            .map(|name| message.header.get(name).map_or("", String::as_str));
        assert_eq!((message.text.as_deref(), found.join("|").as_str()), (Some(*text), *fields), "{sender}");
    }
}

#[test]
fn all_fields_of_rfc_5424_are_read() {
    let message =
        read(r#"<165>1 2023-11-14T22:13:20.5Z nas smbd 42 ID7 [a b="\"\]" c=""][d e="f"] t"#, NOW).unwrap();
    let header: Vec<_> = message.header.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(
        header.join(" "),
        "app_name=smbd facility=local4 hostname=nas msg_id=ID7 proc_id=42 severity=notice"
    );
    let data: Vec<_> = message.data.iter().map(|(id, name, value)| format!("{id}.{name}={value}")).collect();
    assert_eq!(data, ["a.b=\"]", "a.c=", "d.e=f"]);
    assert_eq!(
        (message.time.map(|stated| stated.time), message.text.as_deref()),
        (Some(NOW + 500_000_000), Some("t"))
    );
    assert_eq!(read("<165>1 - - - - - -", NOW).unwrap().text, None);
}

#[test]
fn a_word_that_ends_in_a_process_id_is_a_tag() {
    let with_digest = format!("registry.example.net:5000/shop@sha256:{}/web", "0a".repeat(32));

    for tag in ["shop:1.4/web", "shop:latest", &with_digest, "123456789012", "büro#2"] {
        for header in ["", "Nov 14 22:13:20 ", "Nov 14 22:13:20 web-1 "] {
            let message = read(&format!("<30>{header}{tag}[812]: paid"), NOW).unwrap();

            assert_eq!((message.header["app_name"].as_str(), message.text.as_deref()), (tag, Some("paid")));
        }
    }
    for text in
        ["shop:1.4: paid", r#"{"at":"list[3]: empty"}"#, "at=list[3]: empty", "12:00[3]: a", "a:b[c]: d"]
    {
        let message = read(&format!("<30>Nov 14 22:13:20 web-1 {text}"), NOW).unwrap();

        assert_eq!((message.header.get("app_name"), message.text.as_deref()), (None, Some(text)));
    }
}

#[test]
fn the_component_of_sssd_is_no_process() {
    for tag in ["sssd[nss][61]", "sssd[be[example.net]][61]"] {
        let message = read(&format!("<30>Nov 14 22:13:20 web-1 {tag}: Starting up"), NOW).unwrap();

        assert_eq!([&message.header["app_name"], &message.header["proc_id"]], ["sssd", "61"]);
    }
}

#[test]
fn messages_of_docker_are_recognized_by_their_header() {
    for (header, is_docker) in [
        ("<27>Nov 14 22:13:20 7a4b58022835[6]:", true),
        ("<134>Nov 14 22:13:20 web-1 docker/shop[6]:", true),
        ("<27>Nov 14 22:13:20 web-1 shop:1.4/web[6]:", true),
        ("<27>1 - web-1 shop 6 shop -", true),
        ("<28>Nov 14 22:13:20 7a4b58022835[6]:", false),
        ("<27>Nov 14 22:13:20 7a4b58022835:", false),
        ("<27>Nov 14 22:13:20 web-1 dockerd[6]:", false),
        ("<27>Nov 14 22:13:20 web-1 postfix/smtpd[6]:", false),
        ("<27>Nov 14 22:13:20 web-1 sshd:session[6]:", false),
        ("<27>1 - web-1 shop 6 - -", false),
    ] {
        let message = read(&format!("{header} INFO paid"), NOW).unwrap();

        assert_eq!(message.container_tag().is_some(), is_docker, "{header}");
    }
}

#[test]
fn the_time_of_a_cisco_message_is_read() {
    assert_eq!(read("<189>7: sw: *Nov 14 22:13:20 UTC: %A-5-B: c", NOW).unwrap().time.unwrap().time, NOW);
}

#[test]
fn an_impossible_timestamp_is_returned_as_it_was_written() {
    let (message, written) = parse("<14>1 0000-00-00T00:00:00Z h a - - - x", NOW).unwrap();
    assert_eq!((message.time, written), (None, Some("0000-00-00T00:00:00Z")));
}

#[test]
fn a_text_without_a_priority_is_not_parsed() {
    for text in ["", "x", "<>1 x", "<999>1 x", "<12", "<+1>x"] {
        assert_eq!(read(text, NOW), None, "{text}");
    }
}

proptest! {
    /// Each marker stands for a word that the sender wrote, wherever in the message it is.
    #[test]
    fn every_word_is_in_the_text_or_in_a_field(
        text in r#"(1 - |Nov 14 22:13:20 |7: )?(W|W|W |W: |- |-|\[W W="W"\]|\[W\]|\[|\]|:|"|=|\\|é|7| ){0,12}"#,
    ) {
        let text: String = (0..).zip(text.split_inclusive('W')).map(|(n, part)| part.replace('W', &format!("w{n}x"))).collect();
        let message = read(&format!("<14>{text}"), NOW).unwrap();
        assert!(
            text.ends_with(message.text.as_deref().unwrap_or_default()) || !message.data.is_empty()
                || message.header.contains_key("msg_id")
        );
        let kept = format!("{message:?}");
        for marker in (0..40).map(|n| format!("w{n}x")).filter(|marker| text.contains(marker)) {
            assert!(kept.contains(&marker), "{marker} of {text:?} is not in {kept}");
        }
    }

    #[test]
    fn the_text_after_a_complete_header_is_unchanged(text in "[ -~äß\n]{1,40}") {
        for header in ["<14>1 - host app 7 - - ", "<14>Nov 14 22:13:20 host app[7]: "] {
            assert_eq!(read(&format!("{header}{text}"), NOW).unwrap().text.as_ref(), Some(&text));
        }
    }

    #[test]
    fn no_text_causes_a_panic(text in r#"<1[0-9]>(1 |Nov |Nov 14 |2023-11-14T)?(22:13:20|- |[\[\]a="\\:.+ é0-9-]){0,30}"#) {
        assert!(read(&text, NOW).is_some());
    }
}
