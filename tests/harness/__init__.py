"""Starts agents, picks ports, waits for conditions and reads logs for all suites. It needs only the standard library.

A program that is run directly adds `tests` to `sys.path` itself. `python3 -m unittest` needs `PYTHONPATH=tests`.
"""
