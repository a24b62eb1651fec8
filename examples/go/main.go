// Registers a service, finds it, and stores a key, with Consul's Go client.
package main

import (
	"fmt"
	"log"

	"github.com/hashicorp/consul/api"
)

func main() {
	// The default configuration reads CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN.
	client, err := api.NewClient(api.DefaultConfig())
	check(err)
	check(client.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "go-web", Port: 8080}))

	instances, _, err := client.Health().Service("go-web", "", true, nil)
	check(err)
	for _, instance := range instances {
		fmt.Printf("go-web is at %s:%d\n", instance.Node.Address, instance.Service.Port)
	}

	_, err = client.KV().Put(&api.KVPair{Key: "greeting/go", Value: []byte("hello")}, nil)
	check(err)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
