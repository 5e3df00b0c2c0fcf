// Prints a line for each name: the name, and its addresses, `none` or `error`.
// For a name that starts with an underscore, these are the addresses of its SRV targets.
// For an IP address, the result is its reverse name.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
)

var resolver = net.Resolver{PreferGo: true, StrictErrors: true}

func main() {
	for _, name := range os.Args[1:] {
		addresses, err := lookUp(context.Background(), name)
		var dnsError *net.DNSError
		if errors.As(err, &dnsError) && dnsError.IsNotFound {
			addresses = []string{"none"}
		} else if err != nil {
			addresses = []string{"error"}
		}
		fmt.Println(name, strings.Join(addresses, " "))
	}
}

func lookUp(ctx context.Context, name string) ([]string, error) {
	if net.ParseIP(name) != nil {
		return resolver.LookupAddr(ctx, name)
	}
	if !strings.HasPrefix(name, "_") {
		return resolver.LookupHost(ctx, name)
	}
	_, records, err := resolver.LookupSRV(ctx, "", "", name)
	if err != nil {
		return nil, err
	}
	var all []string
	for _, record := range records {
		addresses, err := resolver.LookupHost(ctx, record.Target)
		if err != nil {
			return nil, err
		}
		all = append(all, addresses...)
	}
	return all, nil
}
