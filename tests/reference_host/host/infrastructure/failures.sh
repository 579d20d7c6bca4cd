# The failures of the infrastructure services. ../failures.sh runs them.

# Reloads a unit with another line in a file. The line is removed again once the journal has a text.
# Usage: reload_with UNIT FILE LINE TEXT
reload_with() {
  cp -p "$2" /run/saved.conf
  echo "$3" >> "$2"
  systemctl reload "$1" 2> /dev/null || true
  await journalctl --unit="$1" --grep="$4"

  cp -p /run/saved.conf "$2"
}

bind_zone_typo() { reload_with named $zone 'nas A 192.0.2.300' 'not loaded'; }
bind_configuration() { reload_with named /etc/bind/named.conf.local 'acl guests { 192.0.2.0/24 };' 'Reload failed'; }

haproxy_configuration() {
  reload_with haproxy /etc/haproxy/haproxy.cfg 'server portal3 127.0.0.1:8083 chekc' 'Reload failed'
}

haproxy_backends_down() {
  systemctl stop portal@8081 portal@8082
  portal / || true
  await journalctl --unit=haproxy --grep='no server available'
  portal / || true

  systemctl start portal@8081 portal@8082
}

mosquitto_disk_full() {
  systemctl stop mosquitto
  full_disk /var/lib/mosquitto mosquitto
  systemctl start mosquitto

  # Mosquitto reports no error if the whole database fits into its write buffer.
  seq 5000 | publish --topic office/devices --stdin-file --retain

  # The signal starts the save that otherwise happens every 30 minutes.
  systemctl kill --signal=USR1 mosquitto
  await grep 'No space left' /var/log/mosquitto/mosquitto.log
  rm /var/lib/mosquitto/filler
}

dovecot_worker_killed() {
  open_inbox
  pkill -KILL --uid ada --exact imap
}

dovecot_disk_full() {
  full_disk /home/ada/Maildir/tmp ada
  imap INBOX --upload-file /srv/minutes.eml || true
  umount --lazy /home/ada/Maildir/tmp
}

samba_share_missing() {
  rmdir /srv/scans
  ! share scans --command ls
}

mariadb_table_corrupt() {
  inventory 'FLUSH TABLES'
  truncate --size=100 /var/lib/mysql/inventory/readings.MYD
  inventory 'SELECT sum(value) FROM readings' > /dev/null 2>&1 || true
}

mariadb_disk_full() {
  full_disk /srv/history mysql
  ! inventory "CREATE TABLE history (id int) DATA DIRECTORY = '/srv/history'" 2> /dev/null
}

mariadb_dump_wrong_password() {
  inventory "ALTER USER dump@localhost IDENTIFIED BY 'rotated'"
  dump_inventory
}

restic_wrong_password() {
  echo outdated > /etc/restic.password
  systemctl start office-backup 2> /dev/null || true
  echo secret > /etc/restic.password
}

restic_repository_damaged() {
  head --bytes=500000 /dev/urandom > /srv/office/scan.pdf
  systemctl start office-backup

  find /srv/restic/data -type f -size +400k -delete
  run_to_file restic-check "$restic --password-file /etc/restic.password check"
}

node_exporter_textfile() {
  echo 'backup_age_seconds 1,5' > /var/lib/prometheus/node-exporter/backup.prom
  scrape
  rm /var/lib/prometheus/node-exporter/backup.prom
}
