"""A program that has judged too little must not pass."""

from collections import Counter


def shortfalls(counts: Counter[str], minimums: dict[str, int]) -> list[str]:
    """One fault for each count that is below its minimum."""
    return [f"too few: {name} ({counts[name]} of {least})" for name, least in minimums.items() if counts[name] < least]
