"""Reads `examples.json`, which has one example for each rule.

An example has the operations, and the responses of both programs, cut down to what matters. `then` is a read after the
last operation. `earlier` is a record that Curule has shown before. The near miss replaces one text in one of these
parts, or in `both` responses.
"""

import json
from pathlib import Path

from compare import Difference, differences
from ledger import Ledger
from operations import Op


def load():
    return json.loads(Path(__file__).with_suffix(".json").read_text(encoding="utf-8"))


def near_miss(example):
    part, old, new = example["near miss"]
    parts = ("consul", "curule") if part == "both" else (part,)
    return example | {name: json.loads(json.dumps(example[name]).replace(old, new)) for name in parts}


def found_in(example):
    history = [Op(**op) for op in example["ops"]]
    op = Op(**example["then"]) if "then" in example else history[-1]
    views = example["consul"], example["curule"]

    for place in ("promise", "answers"):
        if place in views[0]:
            return [Difference(op, place, views[0][place], views[1][place], views, history)]

    ledger = Ledger()
    ledger.note_records(example.get("earlier"), 0)
    ledger.note_records(views[1].get("body"), sum(op.is_write for op in history))
    return differences(op, *views, history, ledger)
