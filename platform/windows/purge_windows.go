package windows

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/windows/registry"

	"pace-node/internal/machine/host"
)

// Package looks for the msi in Apps and Features. The name of its key there is its product code.
func (manager) Package() host.Package {
	const productsKey = `Software\Microsoft\Windows\CurrentVersion\Uninstall`
	products, err := registry.OpenKey(registry.LOCAL_MACHINE, productsKey, registry.READ|registry.WOW64_64KEY)
	if err != nil {
		return host.Package{}
	}
	defer products.Close()

	codes, _ := products.ReadSubKeyNames(-1) // -1 reads all names.
	for _, code := range codes {
		product, err := registry.OpenKey(products, code, registry.QUERY_VALUE|registry.WOW64_64KEY)
		if err != nil {
			continue
		}
		name, _, _ := product.GetStringValue("DisplayName") // Some products have no name.
		product.Close()
		if name == "pace-node" {
			command := `msiexec /x "` + code + `"`
			return host.Package{Remove: command, Purge: command}
		}
	}
	return host.Package{}
}

func (manager) Purge(_ context.Context, _ string, report *host.Report) error {
	err := registry.DeleteKey(registry.LOCAL_MACHINE, settingsKey)
	if errors.Is(err, registry.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot delete %s: %w", settings{}, err)
	}
	report.Changef("deleted %s", settings{})

	// Another product may use the key above, so delete that only if it is empty.
	const parentKey = `Software\Pace`
	parent, err := registry.OpenKey(registry.LOCAL_MACHINE, parentKey, registry.QUERY_VALUE)
	if err != nil {
		return nil
	}
	defer parent.Close()
	if info, err := parent.Stat(); err == nil && info.ValueCount+info.SubKeyCount == 0 {
		_ = registry.DeleteKey(registry.LOCAL_MACHINE, parentKey)
	}
	return nil
}
