//! Tests installing, upgrading, removing and purging packages on a booted machine.

use std::process::Command;

use grapevine_access::hash::{of_token, token_text};
use tempfile::TempDir;
use xtask_package::contents::{File, Kind};
use xtask_package::{About, deb, image, rpm, tarball};

use crate::docs::examples::commands;
use crate::harness::cluster::printed;
use crate::harness::machine::Machine;
use crate::harness::package::{about, files, make_repository, stripped};
use crate::harness::until;

/// Waits until the active configuration contains `text`.
fn holds(machine: &Machine, text: &str) {
    until(text, || machine.says("curl -fsS http://127.0.0.1:3100/config").contains(text).then_some(()));
}

/// A changed file is applied without a restart, and an invalid one is rejected with its line number.
fn reload(machine: &Machine) {
    let pid = machine.property("MainPID");
    machine.says("sed -i s/99d/97d/ /etc/grapevine/grapevine.toml && systemctl reload grapevine");
    holds(machine, "retention_period = \"97d\"");
    machine.says(
        "cp /etc/grapevine/grapevine.toml /root/kept; echo 'retention = 1' >> /etc/grapevine/grapevine.toml",
    );
    let lines =
        std::fs::read_to_string(machine.path("/etc/grapevine/grapevine.toml")).unwrap().lines().count();
    let fault = format!("/etc/grapevine/grapevine.toml:{lines}: unknown setting `limits.retention`");
    // Check as root without naming the file, and then through the service.
    let checked = machine.run(&["grapevine", "config", "check"]);
    assert!(String::from_utf8_lossy(&checked.stderr).contains(&fault), "{checked:?}");
    assert_eq!(checked.status.code(), Some(2));
    assert!(!machine.run(&["systemctl", "reload", "grapevine"]).status.success());
    assert!(machine.journal().contains(&fault), "{}", machine.journal());
    machine.says("cat /root/kept > /etc/grapevine/grapevine.toml; grapevine config check");
    assert_eq!(machine.property("MainPID"), pid);
}

/// The agent's unit reads the real journal, including long entries that journald compresses and entries written while
/// the agent was down or reloaded.
fn agent(machine: &Machine) {
    let config = "server: {disable: true}\nclients: [{url: 'http://127.0.0.1:3100/loki/api/v1/push'}]\nscrape_configs:\n\
        - {job_name: journal, journal: {labels: {job: journal}}, relabel_configs: [{source_labels: \
        [__journal_syslog_identifier], target_label: tag}]}\n";
    machine.says("mkdir /etc/promtail");
    std::fs::write(machine.path("/etc/promtail/config.yml"), config).unwrap();
    let (long, mut written) = ("long ".repeat(500) + "end", Vec::new());
    for (line, then) in [
        ("before", "systemctl start grapevine-agent"),
        (&long, "journalctl --rotate"),
        ("after", "systemctl restart grapevine-agent"),
        (
            "renamed",
            "sed -i 's/name: journal/name: new/' /etc/promtail/config.yml && systemctl reload grapevine-agent",
        ),
        ("invalid", "echo [ >> /etc/promtail/config.yml && ! systemctl reload grapevine-agent"),
        ("running", "systemctl is-active grapevine-agent"),
    ] {
        machine.says(&format!("echo {line} | systemd-cat --identifier=till && {then}"));
        written.push(line);
        written.sort_unstable();
        until(line, || {
            let found = machine.says("grapevine query --output=raw '{tag=\"till\"}' 2>/dev/null | sort");
            found.lines().eq(written.iter().copied()).then_some(())
        });
    }
    machine.says("systemctl stop grapevine-agent");
}

/// `agent join` succeeds only once the service runs, and one single-use token outlasts all failures before that.
fn join(machine: &Machine) {
    machine
        .says("find /var/log -type f ! -name '*.journal' -delete; grapevine host invite web-1 > /root/token");
    let join = "grapevine agent join - < /root/token";
    let fails = |before: &str, code: u8, text: &str| {
        let output = machine.says(&format!("{before}; {join}; test $? = {code}"));
        assert!(output.contains(text), "{before}: {output}");
    };

    fails("systemctl mask grapevine-agent", 2, "masked");
    fails("systemctl unmask grapevine-agent", 2, "invalid configuration");
    assert!(!machine.path("/etc/grapevine/agent.credential").exists());
    fails("sed -i '$d' /etc/promtail/config.yml", 5, "bearer_token_file");
    fails(
        "rm -r /etc/promtail; cd /etc/grapevine; mkdir agent.yml.d; echo [ > agent.yml.d/a.yml",
        1,
        "does not run",
    );
    machine.says(&format!("rm /etc/grapevine/agent.yml.d/a.yml; {join}"));
    machine.says("systemctl is-active grapevine-agent && systemctl is-enabled grapevine-agent");
    assert_eq!(machine.property("ActiveState"), "active", "a node that is in use keeps running");

    machine.says(r"printf 'zebra 1\n  at main\n' | tee /var/log/syslog | systemd-cat -t shop; echo zebra 2 > /var/log/shop.log");
    until("one event of the journal and one of a file", || {
        let found = machine.says("grapevine query --output=raw host:web-1 zebra 2>/dev/null | LC_ALL=C sort");
        (found == "  at main\nzebra 1\nzebra 2\n").then_some(())
    });

    fails("systemctl stop grapevine-agent; grapevine host revoke web-1", 4, "`grapevine host invite`");
}

/// Waits until a node sees `count` active nodes.
fn members(machine: &Machine, port: u16, count: usize) {
    let ring = format!("grapevine ring --addr http://127.0.0.1:{port} || true");
    until("a ring", || (machine.says(&ring).matches(" active ").count() == count).then_some(()));
}

/// The service creates a cluster and joins one, each with one command. It keeps its lines, and no file is owned by
/// root.
fn cluster(machine: &Machine) {
    let serve = |name: &str, port: u16| {
        machine.says(&format!(
            "systemd-run --unit={name} grapevine serve --data-dir=/root/{name} \
            --peer-listen=127.0.0.1:{port} --http-listen=127.0.0.1:{}",
            port + 1000
        ));
    };
    let is_the_services = || {
        assert_eq!(machine.property("ActiveState"), "active", "{}", machine.journal());
        assert_eq!(machine.says("find /var/lib/private/grapevine -uid 0 -o -gid 0"), "");
    };
    let join = machine.output_of(&["grapevine", "cluster", "init", "--advertise=127.0.0.1"]);
    is_the_services();
    assert!(join.starts_with("grapevine cluster join ") && join.lines().count() == 1, "{join}");
    assert!(
        machine.says("cat /etc/grapevine/environment").contains("\nGRAPEVINE_CLUSTER_ADVERTISE=127.0.0.1\n")
    );
    assert!(!machine.run(&["grapevine", "cluster", "init"]).status.success(), "it is a member already");
    machine.says(&format!("{} --data-dir=/root/second --peer-listen=127.0.0.1:3201", join.trim()));
    serve("second", 3201);
    members(machine, 3100, 2);

    // Reset the service, and let it join another node's cluster.
    machine.says("systemctl stop second grapevine; rm -r /var/lib/private/grapevine/cluster; systemctl start grapevine",
    );
    let third = "--data-dir=/root/third --peer-listen=127.0.0.1:3301";
    machine.says(&format!("grapevine cluster init {third}"));
    serve("third", 3301);
    members(machine, 4301, 1);
    let invite = format!("cluster invite {third}");
    let arguments: Vec<&str> = std::iter::once("grapevine").chain(invite.split(' ')).collect();
    let join = machine.output_of(&arguments);
    machine.says(join.trim());
    is_the_services();
    members(machine, 4301, 2);
    let lines = "grapevine query --addr http://127.0.0.1:4301 --output=raw '{app=\"package\"}' || true";
    until("the joiner's own lines", || machine.says(lines).contains("one line\n").then_some(()));
}

#[test]
fn a_debian_package_is_ready_keeps_changed_settings_and_deletes_only_when_purged() {
    let Some(machine) = Machine::boot_bare() else { return };
    let dir = TempDir::new().unwrap();
    let files = files(&stripped(dir.path()));
    for version in ["1.0.0", "1.1.0"] {
        let package = deb::deb(&about(version), &files).unwrap();
        std::fs::write(machine.path(&format!("/root/{version}.deb")), package).unwrap();
    }
    // If `policy-rc.d` forbids it, the service is installed but not started.
    let policy = machine.path("/usr/sbin/policy-rc.d");
    std::fs::write(&policy, "#!/bin/sh\nexit 101\n").unwrap();
    machine.says("chmod +x /usr/sbin/policy-rc.d && dpkg -i /root/1.0.0.deb");
    assert_eq!(machine.property("ActiveState"), "inactive");
    std::fs::remove_file(policy).unwrap();

    machine.says("dpkg -i /root/1.0.0.deb");
    assert_eq!(machine.property("ActiveState"), "active", "{}", machine.journal());
    assert_eq!(machine.property("UnitFileState"), "enabled");
    machine.says("echo one line | grapevine push --label app=package");

    machine.says("echo '[limits]\nretention_period = \"99d\"' >> /etc/grapevine/grapevine.toml");
    let pid = machine.property("MainPID");
    machine.says("dpkg -i /root/1.1.0.deb </dev/null");
    until("the new program", || {
        (machine.property("MainPID") != pid && machine.property("ActiveState") == "active").then_some(())
    });
    let shown = machine.says("curl -fsS http://127.0.0.1:3100/config | grep ^retention_period");
    assert!(shown.contains("99d"), "{shown}");
    assert_eq!(machine.says("grapevine query --output=raw '{app=\"package\"}'"), "one line\n");
    agent(&machine);
    join(&machine);
    reload(&machine);
    cluster(&machine);
    machine.says("man -w grapevine || test -s /usr/share/man/man1/grapevine.1.gz");

    let removed = machine.says("dpkg --remove grapevine");
    assert!(removed.contains("the stored logs remain in /var/lib/private/grapevine"), "{removed}");
    assert!(machine.path("/var/lib/private/grapevine/wal").is_dir());
    let purged = machine.says("dpkg --purge grapevine");
    assert!(purged.contains("deleting /var/lib/private/grapevine\n"), "{purged}");
    assert_eq!(machine.says("find /etc /var/lib /var/lib/private -maxdepth 1 -name 'grapevine*'"), "");
    assert_eq!(machine.says("find /etc/systemd -name 'grapevine*'"), "");
}

#[test]
fn a_debian_package_puts_the_zsh_completions_where_debian_searches() {
    let dir = TempDir::new().unwrap();
    let package = dir.path().join("grapevine.deb");
    std::fs::write(&package, deb::deb(&about("1.0.0"), &files(&stripped(dir.path()))).unwrap()).unwrap();
    let listed = printed(&Command::new("dpkg-deb").arg("--contents").arg(&package).output().unwrap());
    assert!(listed.contains("usr/share/zsh/vendor-completions/_grapevine"), "{listed}");
    assert!(!listed.contains("site-functions"), "{listed}");
}

#[test]
fn an_rpm_package_holds_the_same_and_marks_the_settings() {
    let dir = TempDir::new().unwrap();
    let files = files(&stripped(dir.path()));
    let package = dir.path().join("grapevine.rpm");
    std::fs::write(&package, rpm::rpm(&about("1.0.0-rc.1"), &files).unwrap()).unwrap();
    let ask = |arguments: &[&str]| {
        let output = Command::new("rpm").args(arguments).arg(&package).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    ask(&["--checksig", "--nosignature"]);
    assert_eq!(ask(&["-qp", "--queryformat", "%{NAME} %{VERSION} %{RELEASE}"]), "grapevine 1.0.0~rc.1 1");
    let names: Vec<String> = ask(&["-qpl"]).lines().map(str::to_owned).collect();
    let expected: Vec<String> = files.iter().map(|file| format!("/{}", file.path)).collect();
    assert_eq!(names, expected);
    assert_eq!(ask(&["-qpc"]), "/etc/grapevine/environment\n/etc/grapevine/grapevine.toml\n");
    let required = ask(&["-qp", "--requires"]);
    let libgcc: Vec<&str> = required.lines().map(str::trim).filter(|name| name.contains("libgcc")).collect();
    assert_eq!(libgcc, ["libgcc_s.so.1()(64bit)"], "openSUSE has no package named libgcc");
}

/// Declares to `rpm` the dependencies that `dpkg` installed on the machine.
const PROVIDED: &str = "Name: base\nVersion: 1\nRelease: 1\nSummary: -\nLicense: -\nBuildArch: noarch\n\
    Provides: glibc = 2.28, libgcc_s.so.1()(64bit), systemd, /bin/sh\n%description\n%files\n";

#[test]
fn dnf_installs_and_upgrades_from_a_signed_repository_and_leaves_settings_and_lines() {
    let Some(machine) = Machine::boot_bare() else { return };
    let site = machine.path("/root/site");
    std::fs::create_dir(&site).unwrap();
    let files = files(&stripped(&site));
    for version in ["1.0.0", "1.1.0"] {
        std::fs::write(site.join(format!("{version}.rpm")), rpm::rpm(&about(version), &files).unwrap())
            .unwrap();
    }
    std::fs::write(site.join("base.spec"), PROVIDED).unwrap();
    machine.says("rpmbuild -bb --define '_rpmdir /root/site' /root/site/base.spec");
    make_repository(&site);
    let repository =
        "[site]\nbaseurl=file:///root/site\ngpgkey=file:///root/site/key.asc\nrepo_gpgcheck=1\ngpgcheck=0\n";
    std::fs::write(site.join("site.repo"), repository).unwrap();
    let dnf =
        |words: &str| machine.says(&format!("dnf -y --releasever=1 --setopt=reposdir=/root/site {words}"));

    dnf("install grapevine-1.0.0");
    machine.says("systemctl enable --now grapevine && echo one line | grapevine push --label app=package");
    machine.says("echo '[limits]\nretention_period = \"99d\"' >> /etc/grapevine/grapevine.toml");
    dnf("upgrade grapevine");
    holds(&machine, "retention_period = \"99d\"");
    assert_eq!(machine.says("grapevine query --output=raw '{app=\"package\"}'"), "one line\n");
    machine.says(
        "find /var/log -type f ! -name '*.journal' -delete; grapevine host invite | grapevine agent join",
    );
    dnf("remove --noautoremove grapevine");
    assert_eq!(machine.property("ActiveState"), "inactive");
    assert!(machine.path("/var/lib/private/grapevine/wal").is_dir());

    dnf("install grapevine");
    machine.says("systemctl is-active grapevine-agent && systemctl is-enabled grapevine-agent");
}

#[test]
fn each_compressed_package_is_read_by_its_own_tool() {
    let (dir, about) = (TempDir::new().unwrap(), About { level: 6, ..about("1.0.0") });
    let text = "program".repeat(100_000);
    let files =
        [File { path: "usr/bin/grapevine", kind: Kind::Program, mode: 0o755, bytes: text.clone().into() }];
    for (package, unpack) in [
        (deb::deb(&about, &files), "dpkg-deb --fsys-tarfile package"),
        (rpm::rpm(&about, &files), "rpm2archive - < package | gzip -d"),
        (tarball(&about, &files), "tar -xJOf package"),
    ] {
        let package = package.unwrap();
        assert!(package.len() < text.len() / 10, "{unpack}");
        std::fs::write(dir.path().join("package"), package).unwrap();
        let output = Command::new("sh").args(["-c", unpack]).current_dir(&dir).output().unwrap();
        assert!(printed(&output).contains(&text), "{unpack}");
    }
}

#[test]
fn podman_runs_the_image_as_the_manual_says() {
    let (dir, version) = (TempDir::new().unwrap(), env!("CARGO_PKG_VERSION"));
    let path = dir.path().join(format!("target/package/grapevine-{version}-amd64.oci.tar.gz"));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, image(&about(version), &stripped(dir.path())).unwrap()).unwrap();
    let hash = token_text(&of_token("token"));
    let users = format!("[users.agents]\ntoken = '{hash}'\ntenants = ['fake']\nmay = ['write']\n");
    std::fs::write(dir.path().join("users.toml"), users).unwrap();
    let mut run = Command::new("timeout");
    run.args(["--signal=KILL", "300", "unshare", "--net", "--pid", "--kill-child", "--mount-proc"]);
    run.args(["sh", "-c", include_str!("../harness/podman.sh"), "podman.sh"]);
    run.args([&commands("install", "podman run"), "token", env!("CARGO_BIN_EXE_grapevine")]);
    let said = printed(&run.current_dir(&dir).output().unwrap());
    assert_eq!(said.lines().last(), Some("one line"), "{said}");
}
