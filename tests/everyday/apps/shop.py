"""A Flask program. Run as a script, it registers itself with python-consul."""

import argparse
import subprocess
import sys
import threading
import time
from pathlib import Path

import consul
import flask

REGISTRATIONS_MAX = 100

app = flask.Flask(__name__)
is_warming_up = threading.Event()


def answer() -> tuple[str, int]:
    return ("warming up", 503) if is_warming_up.is_set() else ("ok", 200)


def report() -> tuple[str, int]:
    """A long request, which waits for another program."""
    Path("report-begun").touch()
    return ("failed", 500) if subprocess.run(["sleep", "12"], check=False).returncode else ("ok", 200)


app.add_url_rule("/", view_func=answer)
app.add_url_rule("/health", view_func=answer)
app.add_url_rule("/report", view_func=report)


def register(options: argparse.Namespace) -> None:
    url = f"http://{options.address}:{options.port}/health"
    check = consul.Check.http(url, options.interval, timeout="90s", deregister=options.deregister)
    consul.Consul().agent.service.register("web", service_id=options.id, port=options.port, check=check)
    print("registered", flush=True)


def keep_registering(options: argparse.Namespace) -> None:
    for _ in range(REGISTRATIONS_MAX):
        time.sleep(options.again)
        register(options)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("id")
    parser.add_argument("address")
    parser.add_argument("port", type=int)
    parser.add_argument("--interval", default="10s")
    parser.add_argument("--deregister", help="the check's deregistration timeout")
    parser.add_argument("--warm-up", type=float, help="answers with 503 for this many seconds")
    parser.add_argument("--again", type=float, help="registers again after each period of this many seconds")
    options = parser.parse_args()

    # Python loads slowly on a busy machine. The test closes the input when the program is to start.
    print("loaded", flush=True)
    sys.stdin.read()

    if options.warm_up:
        is_warming_up.set()
        threading.Timer(options.warm_up, is_warming_up.clear).start()

    register(options)
    if options.again:
        threading.Thread(target=keep_registering, args=(options,), daemon=True).start()

    app.run(host="0.0.0.0", port=options.port)


if __name__ == "__main__":
    main()
