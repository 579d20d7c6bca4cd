#!/bin/bash
# The work of a healthy host, none of which is an error. The host reboots between the two parts.
# Usage: routine.sh before-reboot|after-reboot
set -euo pipefail
. "$(dirname "$0")/functions.sh"
. "$(dirname "$0")/infrastructure/routine.sh"
cd /

traffic() {
  for path in / '/checkout?customer=ada&items=3' /billing/tax/de '/blog?routine'; do
    await get "$path" --fail
  done

  sql 'SELECT count(*) FROM orders; CHECKPOINT' > /dev/null
  sql 'VACUUM ANALYZE'
  redis-cli set visits 1 > /dev/null
  redis-cli bgsave > /dev/null
  printf 'Subject: Error report\n\nNo errors today.\n' | sendmail deploy
}

jobs() {
  run_service order-check "$python routine"
  run_service self-test "$java routine"
  run_service catalog "$node routine"
  run_service outbox "$ruby routine"
  run_service metrics "$programs/go-jobs routine"
  run_to_file smoke-test "$java routine"
  run_to_file stock "$node routine"

  # These exit codes and signals are no failures.
  run_service mirror "/bin/sh -c 'echo Some files vanished; exit 24'" SuccessExitStatus=24
  run_service cleanup /bin/true 'ExecStartPre=-/bin/false'
  run_service on-battery /bin/true ExecCondition=/bin/false
  service idle 'ExecStart=/bin/sleep infinity'
  systemctl start idle
  systemctl stop idle
}

timers() {
  service snapshot@ Type=oneshot 'ExecStart=/bin/echo Saved the snapshot of %i'
  printf '[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\n' > /etc/systemd/system/snapshot@.timer
  systemctl start snapshot@home.timer snapshot@srv.timer
  await journalctl --unit=snapshot@srv --grep='^Saved'

  systemctl start systemd-tmpfiles-clean dpkg-db-backup phpsessionclean
}

logins() {
  login true
  login sudo systemctl reload nginx
  login sudo --user=postgres psql --list > /dev/null
  login 'sudo grep -c "fatal error" /etc/hostname || true' > /dev/null
  login logger --tag deploy 'Deployed the release with the fix for NullPointerException'
  login sudo useradd --create-home guest
  login sudo userdel guest
}

restarts() {
  systemctl daemon-reload
  systemctl reload nginx postgresql postfix ssh php8.2-fpm shop grapevine-agent
  systemctl restart nginx postgresql redis-server postfix ssh cron php8.2-fpm shop billing systemd-journald
}

rotation() {
  logrotate --force /etc/logrotate.conf
  journalctl --rotate
}

upgrades() {
  DEBIAN_FRONTEND=noninteractive apt-get install --yes --quiet --reinstall /var/cache/upgrades/*.deb > /dev/null
}

# Sends bytes to a port of this host, and reads the response. Usage: probe PORT BYTES
probe() {
  printf "$2" | python3 -c 'import socket, sys
connection = socket.create_connection(("127.0.0.1", sys.argv[1]), source_address=(sys.argv[2], 0))
connection.sendall(sys.stdin.buffer.read())
connection.shutdown(socket.SHUT_WR)
connection.makefile("rb").read()' "$1" $stranger 2> /dev/null || true
}

scanners() {
  ip address replace $stranger dev lo

  for path in /.env /wp-login.php /error.php /static/.git/config /static/../../etc/passwd '/?level=error&status=500'; do
    get "$path" --interface $stranger
  done
  get / --interface $stranger --user-agent 'panic: Traceback (most recent call last): level=fatal'
  get / --interface $stranger --header 'Host: 198.51.100.1'
  probe 80 '\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03'

  probe 22 ''
  probe 22 'GET / HTTP/1.1\r\n\r\n'
  for user in admin root error; do
    ssh -b $stranger -o BatchMode=yes -o StrictHostKeyChecking=no "$user@127.0.0.1" true 2> /dev/null || true
  done
  probe 25 'GET / HTTP/1.1\r\n\r\n'

  kernel <<END
4 [UFW BLOCK] IN=eth0 OUT= MAC=52:54:00:12:34:56:52:54:00:65:43:21:08:00 SRC=$stranger DST=192.0.2.10 LEN=40 TOS=0x00 PREC=0x00 TTL=243 ID=54321 PROTO=TCP SPT=51234 DPT=23 WINDOW=65535 RES=0x00 SYN URGP=0
END
}

kernel_boot() {
  kernel <<'END'
6 RAS: Correctable Errors collector initialized.
6 EXT4-fs (sda1): re-mounted. Opts: errors=remount-ro. Quota mode: none.
6 md/raid1:md0: active with 2 out of 2 mirrors
6 e1000e 0000:00:19.0 eth0: NIC Link is Up 1000 Mbps Full Duplex, Flow Control: Rx/Tx
END
}

case $1 in
  before-reboot)
    steps=(
      traffic office_traffic jobs timers logins office_backups zone_change rolling_deployment rotation
      traffic office_traffic restarts office_restarts upgrades traffic office_traffic
    )
    ;;
  after-reboot) steps=(kernel_boot traffic office_traffic scanners client_mistakes vanishing_clients office_backups) ;;
esac

for step in "${steps[@]}"; do
  echo "routine work: $step"
  "$step"
done
await test -s /var/log/nightly.log -o "$1" = before-reboot
