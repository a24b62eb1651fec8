"""One run: starts a cluster, applies the schedule under load, and checks the history."""

import random
import shutil
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import backups
import checks
import doctor
import load
import managed
from agent import Agent
from api import require
from checks import lookups
from cluster import Cluster, Overdue
from faults import FAULTS
from faults.fault import Target
from harness import logs
from history import Call, Crash, Excused, OldRelease, now, say
from load.permanent import find_everywhere
from recovery import await_recovery, hides
from schedule import Schedule, Step
from threads import Threads

# After the last episode, the load goes on for at most this long, until each check has its minimum of cases.
EXTRA_LOAD_SECONDS = 120


def choose(cluster: Cluster, target: Target, rng: random.Random) -> list[Agent]:
    """Without a leader, any server stands in for it."""
    spare = rng.choice(cluster.servers)
    if target in ("leader", "follower"):
        leader = cluster.leader() or spare
        return [leader if target == "leader" else rng.choice([s for s in cluster.servers if s is not leader])]
    if target == "pair":
        return rng.sample(cluster.servers, 2)
    return {
        "founder": cluster.servers[:1],
        "minority": rng.sample(cluster.servers, len(cluster.servers) // 2),
        "servers": cluster.servers,
        "client": [rng.choice(cluster.clients)],
        "agents": cluster.agents,
    }[target]


def perform(cluster: Cluster, is_alone: bool, step: Step) -> None:
    time.sleep(step.delay)
    rng = random.Random(step.seed)
    fault = FAULTS[step.fault](cluster, choose(cluster, step.target, rng), step.variant, rng)
    title = f"{step.fault} {step.variant}".strip() + " on " + " ".join(agent.name for agent in fault.agents)
    say(f"start: {title}")
    if fault.prevents_start:
        for agent in fault.agents:
            agent.allow_failed_starts()
    has_receipts = all(agent.binary == cluster.binary for agent in cluster.agents)
    for name in fault.excused if is_alone and has_receipts else [""]:
        cluster.history.add(Excused(Call(now(), now(), name)))
    fault.announce()
    fault.start()
    time.sleep(step.seconds)
    # A brief fault stays brief.
    if is_alone and step.seconds > 3:
        if fault.symptoms():
            cluster.expect(f"doctor names `{fault.name}`", fault.diagnose)
        fault.verify()
    say(f"stop: {title}")
    fault.stop()


def grow(cluster: Cluster) -> None:
    first, *others = cluster.servers
    first.config["bootstrap_expect"] = 1
    cluster.start([first])
    cluster.expect("the first server takes writes alone", partial(load.prepare, cluster))
    cluster.images.take(first, is_sole=True)

    # Otherwise it would found another cluster if it lost its disk during a partition. `blank-founder` has that case.
    first.config["bootstrap_expect"] = cluster.shape.servers
    for server in others:
        server.start()


def init_and_join(cluster: Cluster) -> None:
    first, *others = cluster.servers
    managed.must_set_up(first, *managed.init_words(first))
    cluster.start([first])

    for agent in others + cluster.clients:
        cluster.enroll(agent)
    for server in others:
        server.start()


def found(cluster: Cluster, founding_kill: float | None) -> None:
    first = cluster.servers[0]
    if cluster.shape.is_managed:
        init_and_join(cluster)
    elif cluster.shape.is_grown:
        grow(cluster)
    else:
        cluster.start(cluster.servers)
    if founding_kill is not None:
        time.sleep(founding_kill)
        with first.down():
            time.sleep(1)
    cluster.expect(
        "the servers found one cluster", partial(cluster.require_voters, first), partial(load.prepare, cluster)
    )
    if not all(server.shim["syncs"] for server in cluster.servers):
        raise RuntimeError(
            "the shim sees no syncs: the binary must be linked dynamically, and sync through the C library"
        )
    for client in cluster.clients:
        client.start()
    with cluster.within(60, "the client agents join, and fill their caches") as patience:
        cluster.catch_up(patience, first, cluster.agents)
        for client in cluster.clients:
            patience.until(partial(hides, "web", frozenset(), client.api))
        find_everywhere(cluster, patience)


def run(seed: int, schedule: Schedule, home: Path, binary: Path, old: Path | None) -> list[str]:
    """Returns the violations. It needs namespaces of its own, and leaves processes and mounts behind in them."""
    cluster = Cluster(schedule.shape, home, binary, old)
    if schedule.is_mixed:
        for agent in cluster.clients + cluster.servers[-1:]:
            agent.binary = binary
    clients = load.Load(cluster, random.Random(seed))
    if old:
        cluster.history.add(OldRelease(Call(now(), now())))

    try:
        is_well = False
        with suppress(Overdue):
            found(cluster, schedule.founding_kill)
            clients.start()
            time.sleep(3)
            if not old:
                doctor.expect_silence(cluster)
            for number, episode in enumerate(schedule.episodes, 1):
                say(f"episode {number}")
                if schedule.needs_images:
                    for server in cluster.servers:
                        cluster.images.take(server)
                steps = Threads()
                for step in episode:
                    steps.start(partial(perform, cluster, len(episode) == 1), step)
                steps.join()
                await_recovery(cluster, frozenset(clients.dead))
                for agent in cluster.agents:
                    agent.forbid_exits()
            doctor.expect_silence(cluster)
            cluster.expect("each check has judged enough", partial(has_had_load, cluster), seconds=EXTRA_LOAD_SECONDS)
            is_well = True
        clients.stop()
        if is_well:
            with suppress(Overdue):
                backups.restore_newest(cluster)
    finally:
        keep_evidence(cluster)

    reports = checks.reports(cluster.history)
    for report in reports:
        say(f"judged by {report}")

    (home / "lookups.txt").write_text(lookups.summary(cluster.history))
    return checks.violations(reports)


def has_had_load(cluster: Cluster) -> None:
    shortages = checks.shortages(checks.reports(cluster.history))
    require(not shortages, "; ".join(shortages))


def keep_evidence(cluster: Cluster) -> None:
    """The disks vanish with the namespaces."""
    for agent in cluster.agents + cluster.retired:
        agent.hold()
        agent.log_is_read.set()
    shutil.rmtree(cluster.images.folder)
    for agent in cluster.agents + cluster.retired:
        if agent.data.exists():
            shutil.copytree(agent.data, agent.folder / "data", ignore=shutil.ignore_patterns("reserve"))
        shutil.rmtree(agent.folder / "image", ignore_errors=True)
        if panic := logs.panic_in(logs.read(agent.log)):
            cluster.history.add(Crash(Call(now(), now(), agent.name), panic))
    cluster.history.save(cluster.home / "history.jsonl")
