//go:build linux && packages && nightly

package inventory

import (
	"fmt"
	"testing"
)

func TestServiceServesTheCertificateThatItsRowNames(t *testing.T) {
	r := deliverFirstInventory(t)
	request := func(name string) string {
		return "curl -sS --fail --cacert /home/reader/tls/server/trusted.pem " +
			fmt.Sprintf("--connect-to ::10.79.0.%d:8443 https://%s", r.Birch.Number, name)
	}

	r.Follow("README.md", "make-ca")
	r.Type(r.Alder, "git commit -am 'Name the servers'").Exits(0)
	r.Watch(r.Birch,
		"pacectl values --to=/etc/shop/values --group=shop --all --watch --then='systemctl try-restart shop'")
	r.Birch.Until("test -s /etc/shop/values/ssl/private.pem")
	r.Birch.StartShop("listen 8443 ssl;", "ssl_certificate /etc/shop/values/ssl/certificate.pem;",
		"ssl_certificate_key /etc/shop/values/ssl/private.pem;")
	r.Alder.Until(request("birch.example.com")).Contains(`"threads": "24"`)

	r.Type(r.Alder, "sed -i s/birch.example/shop.example/ hosts.csv && git commit -am 'Rename the shop' && "+
		"sudo pacectl inventory hosts.csv").Exits(0)
	r.Alder.Until(request("shop.example.com"))
	r.Alder.Try(request("birch.example.com")).Fails()

	r.Type(r.Alder, "git revert HEAD && sudo pacectl inventory hosts.csv").Exits(0)
	r.Alder.Until(request("birch.example.com"))
	r.Alder.Try(request("shop.example.com")).Fails()
	r.Alder.Run("pacectl status --check")
}
