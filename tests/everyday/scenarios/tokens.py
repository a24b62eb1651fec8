"""A scheduler makes a token for each job, and deletes it afterwards."""

import time

from callers import endpoints
from counts import Count, Counts
from instances import start_nginx
from rig.agents import Agent, Refused
from rig.site import Site
from rig.waiting import happens, now, wait_for
from scenarios.scenario import Scenario
from timeline import Timeline

MANAGEMENT = "11111111-2222-3333-4444-555555555555"
JOBS = 40


def token_for_each_job(site: Site, counts: Counts) -> None:
    tokens = {"initial_management": MANAGEMENT, "agent": MANAGEMENT}
    site.settings = {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}}
    site.token = MANAGEMENT
    app = site.client("app")
    worker = site.client("worker")

    start_nginx(app, 1, Timeline(), 2)
    wait_for("the service to pass", lambda: worker.get("/v1/health/service/web?passing"))

    for number in range(JOBS):
        name = f"job-{number}"
        token = site.servers[0].put("/v1/acl/token", {"ServiceIdentities": [{"ServiceName": name}]})
        try:
            run_job(worker, name, token["SecretID"], counts)
        except Refused as error:
            print(error)
            counts.add(Count.FAILED_REQUESTS, 1)

        site.servers[0].ask("DELETE", f"/v1/acl/token/{token['AccessorID']}")
        counts.judged("jobs", 1, 1)
        time.sleep(0.2)


def run_job(worker: Agent, name: str, token: str, counts: Counts) -> None:
    """The job registers itself, calls the service, and deregisters."""
    worker.ask("PUT", "/v1/agent/service/register", {"Name": name}, token)

    began = now()
    found = endpoints(worker.ask("GET", "/v1/health/service/web?passing", token=token))
    counts.add(Count.LONGEST_LOOKUP, now() - began)
    counts.add(Count.FAILED_REQUESTS, int(not any(map(worker.host.gets_answer, found))))

    is_found = happens(lambda: worker.get(f"/v1/catalog/service/{name}"), 10)
    counts.add(Count.LOST_REGISTRATIONS, int(not is_found))

    worker.ask("PUT", f"/v1/agent/service/deregister/{name}", token=token)


SCENARIOS = [Scenario("token-for-each-job", token_for_each_job, 20)]
