#!/bin/bash
# Installs the reference host's Debian system below a directory, unless it is there already, and prints its path.
# The host has no network when it runs.
# Usage: build-root.sh DIRECTORY
set -euo pipefail

finished=$1/reference-host-$(cksum < "$0" | cut -d ' ' -f 1)
root=$finished.partial
echo "$finished"
[[ ! -d $finished ]] || exit 0
exec >&2

packages=(
  systemd systemd-sysv systemd-journal-remote dbus dbus-user-session libpam-systemd cron logrotate sudo curl procps iproute2
  nginx postgresql redis-server postfix openssh-server php-fpm gunicorn
  python3-django python3-flask python3-sqlalchemy python3-pydantic python3-psycopg2 python3-requests
  default-jdk-headless nodejs ruby perl golang-go gcc libc6-dev
  bind9 bind9-dnsutils haproxy mosquitto mosquitto-clients dovecot-imapd samba smbclient mariadb-server restic
  prometheus-node-exporter
)

rm -rf --one-file-system "$1"/reference-host-*
debootstrap --variant=minbase bookworm "$root"
echo web1 > "$root/etc/hostname"
printf '127.0.0.1 localhost shop.example.com\n127.0.1.1 web1.example.com web1\n' > "$root/etc/hosts"

# No service may start during the installation.
printf '#!/bin/sh\nexit 101\n' > "$root/usr/sbin/policy-rc.d"
chmod +x "$root/usr/sbin/policy-rc.d"

unshare --mount --uts --pid --fork --mount-proc="$root/proc" \
  chroot "$root" env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
  ${http_proxy:+"http_proxy=$http_proxy"} sh -ec '
    hostname web1
    echo "postfix postfix/main_mailer_type select Local only" | debconf-set-selections
    echo "postfix postfix/mailname string web1.example.com" | debconf-set-selections
    apt-get install --yes --quiet --no-install-recommends --option Dpkg::Options::=--force-unsafe-io "$@"

    # These start once they are configured for a host without a network.
    systemctl disable named haproxy mosquitto dovecot smbd nmbd samba-ad-dc mariadb prometheus-node-exporter

    # The routine work installs these packages again.
    mkdir /var/cache/upgrades
    cd /var/cache/apt/archives
    mv nginx_*.deb redis-server_*.deb openssh-server_*.deb cron_*.deb bind9_*.deb haproxy_*.deb mosquitto_*.deb /var/cache/upgrades
    apt-get clean
  ' sh "${packages[@]}"

# Remove the traces of the installation, and of the machine that ran it.
rm -r "$root/usr/sbin/policy-rc.d" "$root"/var/lib/apt/lists/*
find "$root/var/log" -type f -exec truncate --size=0 {} +
: > "$root/etc/apt/sources.list"
: > "$root/etc/resolv.conf"

mv "$root" "$finished"
