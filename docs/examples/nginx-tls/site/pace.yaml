# nginx with the helper's certificate, on Debian or Ubuntu. Each web server needs the labels role=web and tls-name.
files:
  - from: tls.conf
    to: /etc/nginx/conf.d/pace-tls.conf
    only: role=web
    then: nginx -t && systemctl reload-or-restart nginx
