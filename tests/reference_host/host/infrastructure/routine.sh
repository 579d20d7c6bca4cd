# The routine work of the infrastructure services. ../routine.sh runs these steps, and also rotates the services' logs,
# upgrades some of their packages and reboots.

office_traffic() {
  await resolve printer.office.example.com
  await portal /
  await publish --topic office/temperature --message 21.5 --retain
  await imap INBOX --upload-file /srv/minutes.eml
  imap 'INBOX;UID=1'
  await share office --command 'put /srv/minutes.eml minutes.eml; ls'
  await inventory "UPDATE parts SET name = 'toner' WHERE id = 1"
  await scrape
}

office_backups() {
  dump_inventory
  systemctl start office-backup
  run_to_file restic-check "$restic --password-file /etc/restic.password check"
}

zone_change() {
  sed -i 's/ 2001 / 2002 /' $zone
  echo 'scanner A 192.0.2.21' >> $zone
  systemctl reload named
}

rolling_deployment() {
  for number in 1 2; do
    set_server portal$number maint
    systemctl restart portal@808$number
    portal /
    set_server portal$number ready
  done
}

office_restarts() {
  systemctl reload named haproxy mosquitto dovecot smbd
  systemctl restart "${infrastructure[@]}"
}

client_mistakes() {
  resolve pritner.office.example.com
  resolve www.example.org
  probe 8080 'GET /\x00 HTTP/1.1\r\n\r\n'
  imap INBOX --user ada:secert || true
  imap 'Drafst;UID=1' || true
  share office --user ada%secert --command ls || true
  share ofice --command ls || true
  inventory 'SELEC 1' 2> /dev/null || true
}

# Clients go away without closing their sessions, as a laptop does when its lid is shut.
vanishing_clients() {
  local briefly='timeout --foreground --signal=KILL 1'

  $briefly mosquitto_sub --host 127.0.0.1 --username sensor --pw secret --topic 'office/#' > /dev/null || true
  sleep 2 | $briefly mariadb inventory || true
  (open_inbox)
}
