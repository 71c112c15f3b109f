# A shop on Debian or Ubuntu. Machines with role=web run nginx, and those with role=db get a password.
#
#   pacectl label birch role=web
#   pacectl label cedar role=db
#   pacectl secret set db-password --to=role=db <password.txt
#   pacectl diff shop
#   pacectl push shop
soak: 30s

files:
  - {from: www/, to: /var/www/shop/, only: role=web}

  - from: nginx/
    to: /etc/nginx/conf.d/
    only: role=web
    values: {port: 80}
    then: &reload nginx -t && systemctl reload-or-restart nginx

  # The package's own site would take port 80.
  - {to: /etc/nginx/sites-enabled/default, absent: true, only: role=web, then: *reload}

  - {from: db.env.tmpl, to: /etc/shop/db.env, only: role=db, owner: "root:shop", mode: "0640"}
