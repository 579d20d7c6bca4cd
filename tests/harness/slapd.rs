//! A real OpenLDAP server on the loopback address.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::daemon::{Daemon, free_port};
use super::tls::certificates;
use super::tools::tool;

/// The service account and its password.
pub const SERVICE: (&str, &str) = ("cn=grapevine,ou=services,dc=corp,dc=example", "service-secret");
const SUFFIX: &str = "dc=corp,dc=example";

/// A running server, in which each person's password is `pw-` and the `uid`.
#[derive(Debug)]
pub struct Slapd {
    _daemon: Daemon,
    dir: TempDir,
    /// The port for `ldaps://`.
    pub tls_port: u16,
    /// The port for `ldap://`.
    pub plain_port: u16,
}

/// The entries in LDIF. There are two groups named `readers` and two people named `twin`.
fn entries() -> String {
    let entry = |dn: &str, attributes: &str| format!("dn: {dn},{SUFFIX}\n{attributes}\n\n");
    let person = |dn: &str, uid: &str, groups: &[&str]| {
        let groups: String = groups.iter().map(|group| format!("\nmemberOf: {group},{SUFFIX}")).collect();
        let own =
            format!("cn: {uid}\nsn: {uid}\nuid: {uid}\nmail: {uid}@corp.example\nuserPassword: pw-{uid}");
        entry(dn, &format!("objectClass: inetOrgPerson\n{own}{groups}"))
    };
    let group = |dn: &str, members: &[&str]| {
        let members: String = members.iter().map(|member| format!("\nmember: {member},{SUFFIX}")).collect();
        entry(dn, &format!("objectClass: groupOfNames\ncn: Readers{members}"))
    };
    let units = ["people", "groups", "services"].map(|unit| (unit, format!("ou={unit}")));
    let units = units.into_iter().chain([("guests", "ou=guests,ou=groups".to_owned())]);
    let (readers, guests) = ("cn=Readers,ou=groups", "cn=Readers,ou=guests,ou=groups");
    let (ada, odd, eve) = ("uid=ada,ou=people", r"uid=o\2Cdd(*),ou=people", "uid=eve,ou=people");
    [
        format!("dn: {SUFFIX}\nobjectClass: domain\ndc: corp\n\n"),
        units.map(|(unit, dn)| entry(&dn, &format!("objectClass: organizationalUnit\nou: {unit}"))).collect(),
        entry(
            "cn=grapevine,ou=services",
            &format!("objectClass: person\ncn: grapevine\nsn: service\nuserPassword: {}", SERVICE.1),
        ),
        person(ada, "ada", &[readers]),
        person(odd, "o,dd(*)", &[readers]),
        person(eve, "eve", &[guests]),
        person("uid=local,ou=people", "local", &[readers]),
        person("uid=twin,ou=people", "twin", &[readers]),
        person("cn=twin,ou=people", "twin", &[readers]),
        group(readers, &[ada, odd]),
        group(guests, &[eve]),
        entry("cn=admins,ou=groups", "objectClass: posixGroup\ncn: admins\ngidNumber: 1\nmemberUid: ada"),
        // Each search for a person also returns this referral, as searches in Active Directory do.
        entry(
            "ou=branch,ou=people",
            "objectClass: referral\nobjectClass: extensibleObject\nou: branch\nref: ldap:///ou=branch",
        ),
    ]
    .concat()
}

impl Slapd {
    /// Starts a server with or without TLS. Returns `None` if the test is skipped.
    pub fn start(has_tls: bool) -> Option<Self> {
        let (program, debian, dir) =
            (tool("debian/usr/sbin/slapd")?, tool("debian")?, TempDir::new().unwrap());
        let (root, here) = (debian.display(), dir.path().display().to_string());
        let schemas = ["core", "cosine", "inetorgperson", "nis"]
            .map(|name| format!("include {root}/etc/ldap/schema/{name}.schema\n"))
            .concat();
        let tls = format!("TLSCertificateFile {here}/cert.pem\nTLSCertificateKeyFile {here}/key.pem\n");
        // With `bind_anon_dn`, an empty password succeeds as an anonymous bind, as in Active Directory.
        let config = format!(
            "{schemas}modulepath {root}/usr/lib/ldap\nmoduleload back_mdb\nmoduleload memberof\n\
             logfile {here}/log\nloglevel 0\nallow bind_anon_dn\n{}\
             database mdb\nsuffix {SUFFIX}\ndirectory {here}\ndbnosync\n\
             access to attrs=userPassword by * auth\n\
             access to dn.subtree=ou=groups,{SUFFIX} by dn.exact={} read\n\
             access to * by * read\n",
            if has_tls { tls.as_str() } else { "" },
            SERVICE.0,
        );
        let names = ["ca.pem", "cert.pem", "key.pem", "slapd.conf", "entries.ldif"];
        for (name, text) in names.into_iter().zip(certificates().into_iter().chain([config, entries()])) {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let slapd = |mode: &[&str]| {
            let mut command = Command::new(&program);
            command.env("LD_LIBRARY_PATH", format!("{root}/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
            command.args(mode).args(["-f", "slapd.conf"]).current_dir(dir.path());
            command
        };
        let loaded = slapd(&["-T", "add"]).args(["-l", "entries.ldif"]).output().unwrap();
        assert!(loaded.status.success(), "{}", String::from_utf8_lossy(&loaded.stderr));
        let plain_port = free_port();
        let tls_port = free_port();
        let secure = if has_tls { format!("ldaps://127.0.0.1:{tls_port} ") } else { String::new() };
        let urls = format!("{secure}ldap://127.0.0.1:{plain_port}");
        let daemon = Daemon::start(&mut slapd(&["-d", "stats", "-h", &urls]), plain_port);
        Some(Slapd { _daemon: daemon, dir, tls_port, plain_port })
    }

    /// The file with the certificate of the server's CA.
    pub fn ca_cert(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// The number of bind requests so far whose DN starts with `prefix`.
    pub fn binds(&self, prefix: &str) -> usize {
        let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        log.lines()
            .filter(|line| line.contains(&format!("BIND dn=\"{prefix}")) && line.contains("method="))
            .count()
    }
}
