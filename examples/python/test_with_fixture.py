"""Each test gets its own agent from the fixture `curule`, which comes with the wheel."""

import consul

from live_config import settings
from lock import holding


def test_a_registered_service_is_found(curule):
    client = consul.Consul(host=curule.host, port=curule.port)
    client.agent.service.register("web", port=8080)

    _, instances = client.health.service("web", passing=True)
    assert [one["Service"]["Port"] for one in instances] == [8080]


def test_a_lock_has_one_holder(curule):
    client = consul.Consul(host=curule.host, port=curule.port)
    rival = client.session.create()

    with holding(client, "leader"):
        assert not client.kv.put("leader", "", acquire=rival)
    assert client.kv.put("leader", "", acquire=rival)


def test_the_holder_learns_of_a_lost_lock(curule):
    client = consul.Consul(host=curule.host, port=curule.port)

    with holding(client, "leader") as lost:
        assert not lost.is_set()
        client.kv.delete("leader")
        assert lost.wait(60)


def test_settings_follow_the_keys(curule):
    client = consul.Consul(host=curule.host, port=curule.port)
    changes = settings(client, "config/")
    assert next(changes) == {}

    client.kv.put("config/colour", "blue")
    assert next(changes) == {"colour": "blue"}
