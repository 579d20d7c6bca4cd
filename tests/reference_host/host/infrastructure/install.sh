#!/bin/bash
# Configures and starts the infrastructure services of a small office. Each logs as its Debian package does by default.
set -euo pipefail
cd "$(dirname "$0")"
. ../functions.sh

useradd --create-home ada
echo ada:secret | chpasswd

# BIND serves one zone. It has no Internet to resolve other names with.
echo 'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; notify no; };' > /etc/bind/named.conf.options
echo "zone \"office.example.com\" { type primary; file \"$zone\"; };" > /etc/bind/named.conf.local
cat > $zone <<'END'
$TTL 3600
@ SOA ns hostmaster 2001 3600 600 86400 600
@ NS ns
ns A 127.0.0.1
printer A 192.0.2.20
END

# HAProxy balances two instances of a web application.
service portal@ User=app Type=notify KillMode=mixed \
  'ExecStart=/usr/bin/gunicorn --bind 127.0.0.1:%i wsgiref.simple_server:demo_app' \
  '[Unit]' Before=haproxy.service '[Install]' WantedBy=multi-user.target
cat >> /etc/haproxy/haproxy.cfg <<'END'

frontend office
	bind 127.0.0.1:8080
	default_backend portal

backend portal
	server portal1 127.0.0.1:8081 check
	server portal2 127.0.0.1:8082 check
END

mosquitto_passwd -b -c /etc/mosquitto/passwd sensor secret
printf '%s\n' 'listener 1883 127.0.0.1' 'password_file /etc/mosquitto/passwd' > /etc/mosquitto/conf.d/office.conf

echo 'mail_location = maildir:~/Maildir' > /etc/dovecot/local.conf
printf 'Subject: Minutes\r\n\r\nSee the share.\r\n' > /srv/minutes.eml

install -d --owner=ada /srv/office /srv/scans
printf '[%s]\npath = /srv/%s\nread only = no\n' office office scans scans >> /etc/samba/smb.conf
printf 'secret\nsecret\n' | smbpasswd -s -a ada

echo secret > /etc/restic.password
$restic --password-file /etc/restic.password init
service office-backup Type=oneshot Environment=RESTIC_PASSWORD_FILE=/etc/restic.password \
  "ExecStart=$restic backup /srv/office" "ExecStart=$restic forget --keep-last 1 --prune"

systemctl enable --quiet --now portal@8081 portal@8082 "${infrastructure[@]}"

mariadb <<'END'
CREATE DATABASE inventory;
CREATE TABLE inventory.parts (id int PRIMARY KEY, name text);
CREATE TABLE inventory.readings (id int PRIMARY KEY, value int) ENGINE=MyISAM;
USE inventory;
INSERT INTO parts VALUES (1, 'toner');
INSERT INTO readings SELECT seq, seq FROM seq_1_to_1000;
CREATE USER dump@localhost IDENTIFIED BY 'secret';
GRANT SELECT, LOCK TABLES ON inventory.* TO dump@localhost;
END
printf '[client]\nuser = dump\npassword = secret\n' > /etc/inventory-dump.cnf
