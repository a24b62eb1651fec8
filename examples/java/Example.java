// Registers a service, finds it, and stores a key, with the library consul-client.

import com.orbitz.consul.Consul;
import com.orbitz.consul.model.agent.ImmutableRegistration;

void main() {
    String address = System.getenv().getOrDefault("CONSUL_HTTP_ADDR", "127.0.0.1:8500");
    Consul client = Consul.builder().withUrl("http://" + address).build();
    client.agentClient().register(ImmutableRegistration.builder().id("java-web").name("java-web").port(8080).build());

    for (var instance : client.healthClient().getHealthyServiceInstances("java-web").getResponse()) {
        IO.println("java-web is at " + instance.getNode().getAddress() + ":" + instance.getService().getPort());
    }

    client.keyValueClient().putValue("greeting/java", "hello");
    client.destroy();
}
