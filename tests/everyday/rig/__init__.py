"""Starts hosts, agents and other processes. It knows nothing of scenarios or counts."""
