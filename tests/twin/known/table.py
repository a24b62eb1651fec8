"""Prints the table of docs/consul/compatibility.md: `PYTHONPATH=.. python3 -m known.table` in tests/twin."""

from known import GROUPS, chains
from known.rule import Rule

ALL_RULES = [rule for group in (*GROUPS.values(), chains.RULES) for rule in group]


def _cell(pattern: str) -> str:
    return ", ".join(choice[1:-1] if choice.startswith("<") else f"`{choice}`" for choice in pattern.split(" | "))


def _row(rule: Rule) -> str:
    cells = map(_cell, (rule.route, rule.field, rule.consul, rule.curule))
    return f"| {rule.name} | {' | '.join(cells)} |"


def table() -> list[str]:
    return ["| difference | route | field | Consul 1.16.3 | Curule |", "|---|---|---|---|---|", *map(_row, ALL_RULES)]


if __name__ == "__main__":
    print(*table(), sep="\n")
