#!/bin/bash
# Configures the host's software, installs Grapevine, and joins the host to its own server as the README says.
set -euo pipefail
cd "$(dirname "$0")"
. ./functions.sh

cp -r programs/. $programs
(
  cd $programs
  gcc -o c-jobs jobs.c
  javac Jobs.java
  go build -o go-jobs jobs.go
)

useradd --system app
useradd --create-home --shell /bin/bash deploy
echo 'deploy ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/deploy
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
install -D --owner=deploy /root/.ssh/id_ed25519.pub /home/deploy/.ssh/authorized_keys

(cd / && setpriv --reuid=postgres --regid=postgres --init-groups sh -c 'createuser app && createdb --owner=app shop')
(cd / && sql "SET ROLE app; CREATE TABLE orders (id int PRIMARY KEY, customer text); INSERT INTO orders VALUES (1, 'ada')")

gunicorn="/usr/bin/gunicorn --chdir $programs"
install -d --owner=app /var/log/billing
service shop User=app Type=notify "ExecStart=$gunicorn --bind 127.0.0.1:8000 --timeout 10 shop" \
  'ExecReload=/bin/kill -HUP $MAINPID' KillMode=mixed '[Install]' WantedBy=multi-user.target
service billing User=app Type=notify \
  "ExecStart=$gunicorn --bind 127.0.0.1:8001 --error-logfile /var/log/billing/error.log --capture-output billing" \
  KillMode=mixed '[Install]' WantedBy=multi-user.target
systemctl enable --quiet --now shop billing

cat > /etc/nginx/sites-enabled/default <<END
server {
    listen 80 default_server;
    root /var/www/html;
    location / { proxy_pass http://127.0.0.1:8000; proxy_set_header Host \$host; }
    location /billing/ { proxy_pass http://127.0.0.1:8001; }
    location /static/ { }
    location /blog {
        include fastcgi_params;
        fastcgi_param SCRIPT_FILENAME $programs/jobs.php;
        fastcgi_pass unix:/run/php/php8.2-fpm.sock;
    }
}
END
systemctl reload nginx

cat > /etc/cron.d/shop <<END
@reboot root $python routine >> /var/log/nightly.log 2>&1
@reboot root echo 'The host has started.'
* * * * * app true
END

infrastructure/install.sh

apt-get install --yes --quiet ../grapevine.deb
grapevine setup
grapevine host invite --reusable | grapevine agent join -
