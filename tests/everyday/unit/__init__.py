"""Tests of the comparison and of the measurements. They start no agent."""
