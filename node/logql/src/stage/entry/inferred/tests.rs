//! Tests of the inferred fields, as a search sees them.

use proptest::prelude::{prop, proptest};
use proptest::sample::select;

use crate::columns::CommonColumns;
use crate::stage::entry::{EntryScratch, scan};
use crate::stage::extract::Flow;

fn values(line: &str, metadata: &[(&str, &str)], name: &str) -> Vec<String> {
    let mut values = Vec::new();

    scan(line.as_bytes(), metadata, &mut EntryScratch::default(), &mut |mut field| {
        values.extend((field.name == name).then(|| String::from_utf8_lossy(field.value()).into_owned()));
        Flow::Continue
    });
    values
}

/// Each line is also tested in an envelope. `expected` has the values of all names, separated by spaces.
fn check(names: &[&str], cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();

    for (line, expected) in cases {
        for line in [(*line).to_owned(), format!("Sep 22 04:51:01 198.51.100.1 shop[71]: {line}")] {
            let found = Vec::from_iter(names.iter().flat_map(|name| values(&line, &[], name))).join(" ");
            wrong.extend((found != *expected).then(|| format!("{line}: {found:?}")));
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

const REQUESTS: &[(&str, &str)] = &[
    (r#"INFO:     192.0.2.7:51000 - "GET /cart HTTP/1.1" 503 Service Unavailable"#, "GET /cart 503"),
    (
        "[pid: 881|app: 0] 192.0.2.7 () POST /cart => generated 404 bytes in 12 msecs (HTTP/1.1 502)",
        "POST /cart 502",
    ),
    (r#"[GIN] 2026/09/22 - 04:51:01 | 500 |    1.2ms |   192.0.2.7 | GET      "/cart""#, "GET /cart 500"),
    ("GET /cart?a=1 500 12.345 ms - 148", "GET /cart 500"),
    ("[W 260922 04:51:01 web:2271] 404 GET /cart (192.0.2.7) 0.5ms", "GET /cart 404"),
    ("/cart GET 500", "GET /cart 500"),
    ("a|GET|/cart|500|12", "GET /cart 500"),
    ("HTTP GET /cart responded 500 in 12.5 ms", "GET /cart 500"),
    (r#"HTTP Request: GET https://example.com/cart "HTTP/1.1 503 Service Unavailable""#, "GET /cart 503"),
    (r#"level=info msg="request" method=POST path=/cart httpStatus=500"#, "POST /cart 500"),
    (r#"{"req":{"method":"PUT","url":"/cart?a=1"},"res":{"statusCode":502}}"#, "PUT /cart 502"),
    (r#"{"request":"GET /cart HTTP/2.0","code":500}"#, "GET /cart 500"),
    (r#"{"level":"info","message":"GET /cart 500 3ms"}"#, "GET /cart 500"),
    (r#"{"status_code":503}"#, "503"),
];

const CLIENTS: &[(&str, &str)] = &[
    (r#"level=warn msg="invalid password" remote_addr=192.0.2.7:4000"#, "192.0.2.7"),
    (r#"{"ip":"198.51.100.2","request":{"remoteIp":"::ffff:192.0.2.7"}}"#, "192.0.2.7"),
    (r#"{"peer":"[2001:db8::7]:4000"}"#, "2001:db8::7"),
    (r#"{"msg":"bad password for \"ann\" from ip 192.0.2.7"}"#, "192.0.2.7"),
    (r#"[pid 272] [ann] FAIL LOGIN: Client "192.0.2.7""#, "192.0.2.7"),
    ("WARNING Login failed for ann from 192.0.2.7", "192.0.2.7"),
    ("Wrong password. IP: 2001:db8::7. Try again", "2001:db8::7"),
    ("refused ::ffff:192.0.2.7:40000", "192.0.2.7"),
    ("scan by 192.0.2.7 to 198.51.100.2", "192.0.2.7"),
    ("Banning 192.0.2.7/32", "192.0.2.7"),
    (r#"event=denied RemoteAddress="IPV4/UDP/192.0.2.7/40000""#, "192.0.2.7"),
    ("denied for 'root'@'192.0.2.7'", "192.0.2.7"),
    ("[192.0.2.7] 192.0.2.7 is blocked", "192.0.2.7"),
];

const USERS: &[(&str, &str)] = &[
    ("Login failed for ann from 192.0.2.7", "ann"),
    ("Authentication failed for user 'night shift'", "night shift"),
    ("Wrong password for user ann from 192.0.2.7", "ann"),
    ("Wrong password. Username: ann@example.com.", "ann@example.com"),
    ("msg=denied username=ann", "ann"),
    (r#"{"user":{"name":"ann"}}"#, "ann"),
];

#[test]
fn a_method_a_path_and_a_status_make_a_request_in_any_layout() {
    check(&["method", "path", "status"], REQUESTS);
}

#[test]
fn other_numbers_are_no_status() {
    let lines = [
        "returned 500 rows",
        "GET /cart returned 500 rows",
        "GET /cart took 500",
        "GET /cart 500 ms",
        "worker 503 GET /cart",
        "GET cart 500",
        "TARGET /cart 500",
        "code=503 msg=rejected",
        "smtp_status_code=503",
    ];

    check(&["method", "path", "status"], &lines.map(|line| (line, "")));
}

#[test]
fn a_client_has_a_usual_name_or_is_the_only_address() {
    check(&["client_ip"], CLIENTS);
}

#[test]
fn other_addresses_are_no_client() {
    let lines = [
        "Listening on 192.0.2.7",
        "listening: 192.0.2.7",
        "cannot connect to host 192.0.2.7",
        "dial tcp 192.0.2.7:5432: connection refused",
        "lost 192.0.2.7:5432",
        "no reply from 192.0.2.7",
        "version 1.2.3.4",
        "loaded shop/1.2.3.4 and 1.2.3.4.5 and shop-1.2.3.4",
        "fetched http://192.0.2.7/a",
        "route 192.0.2.0/24",
        "from 0.0.0.0",
        "from 192.0.2.256",
        "pair 192.0.2.7 192.0.2.8",
        "msg=ready addr=192.0.2.7 pod_ip=192.0.2.7",
        r#"{"host":"192.0.2.7","request_host":"192.0.2.7"}"#,
        "in Face::add at 04:51:01, 00:1a:2b:3c:4d:5e",
    ];

    check(&["client_ip"], &lines.map(|line| (line, "")));
}

#[test]
fn a_user_has_a_usual_name_or_phrase() {
    let others = ["user not found", "cleaning up for user sessions now", "waiting for data from the disk"];

    check(&["user"], USERS);
    check(&["user"], &others.map(|line| (line, "")));
}

#[test]
fn the_text_of_a_visitor_forges_no_field() {
    check(
        &["client_ip"],
        &[
            ("Login failed for x from 203.0.113.6 from 192.0.2.7", ""),
            (r#"Login failed for "x" from 203.0.113.6 " from 192.0.2.7"#, ""),
            ("Login failed for x ip=203.0.113.6 from 192.0.2.7", ""),
            ("failed: name=x ip=203.0.113.6 ip=192.0.2.7", ""),
            ("Login failed for user 203.0.113.6 from 192.0.2.7", "192.0.2.7"),
            (r#"rejected the agent "a from 203.0.113.6""#, ""),
            (r#"{"agent":"from 203.0.113.6","headers":{"client-ip":"203.0.113.6"}}"#, ""),
            ("192.0.2.7 GET /?client_ip=203.0.113.6&remote_addr=203.0.113.6 200", "192.0.2.7"),
        ],
    );
    check(
        &["status", "user"],
        &[
            ("GET /?status=500&user=root&username=root 200", "200"),
            (r#""GET /a 500 HTTP/1.1" 400 -"#, "400"),
            (r#"| 200 | GET "/a" 500 ""#, "200"),
            (r#"GET /a 200 "GET /b 500 for user 'root'""#, "200"),
            (r#"rejected the agent "GET /a 500""#, ""),
        ],
    );
}

#[test]
fn a_field_of_the_entry_wins() {
    check(&["status"], &[("status=done status_code=500", "done"), ("Status=done status_code=500", "")]);
    check(&["client_ip"], &[("client_ip=none remote_addr=192.0.2.7", "none")]);

    assert!(values("from 192.0.2.7", &[("client_ip", "192.0.2.8")], "client_ip").is_empty());
}

#[test]
fn metadata_has_the_usual_names_too() {
    let metadata = [("client_address", "192.0.2.7"), ("http_response_status_code", "502")];

    assert_eq!(values("done", &metadata, "client_ip"), ["192.0.2.7"]);
    assert_eq!(values("done", &metadata, "status"), ["502"]);
}

proptest! {
    #[test]
    fn the_columns_have_the_values_of_the_lines_whatever_their_digits(
        (line, _) in select([REQUESTS, CLIENTS, USERS].concat()),
        cut in 0..200_usize,
        changes in prop::collection::vec((0..100_usize, 0..10_u8), 12),
    ) {
        let line: &str = &line[..cut.min(line.len())];
        let changed = changes.iter().map(|(nth, digit)| {
            let mut line: String = line.to_owned();
            if let Some((at, _)) = line.match_indices(|c: char| c.is_ascii_digit()).cycle().nth(*nth) {
                line.replace_range(at..=at, &digit.to_string());
            }
            line
        });
        let lines = Vec::from_iter(vec![line.to_owned(); 5].into_iter().chain(changed));
        let text: String = lines.concat();

        let mut columns = CommonColumns::new(text.as_bytes(), None);
        for row in 0..lines.len() {
            columns.read(row * line.len()..(row + 1) * line.len(), &[], &[]);
        }

        // A path gets its column only when a query needs it.
        for name in ["client_ip", "user", "status", "method"] {
            let column = columns.columns().find(|(column, ..)| *column == format!("field `{name}`"));
            let cells = column.map_or(vec![None; lines.len()], |(.., cells)| cells.collect());

            for (line, cell) in lines.iter().zip(cells) {
                let expected: Vec<String> = values(line, &[], name);

                assert_eq!(cell, expected.first().map(String::as_str), "{name} of {line}");
                assert!(expected.iter().all(|value| line.contains(value)), "{name} of {line}");
            }
        }
    }
}
