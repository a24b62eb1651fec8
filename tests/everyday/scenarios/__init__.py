"""The list of all scenarios."""

from scenarios import (
    applications,
    balancers,
    deployments,
    developers,
    discovery,
    hosts,
    main_job,
    managed,
    resolvers,
    servers,
    stops,
    templates,
    tokens,
)

MODULES = (
    main_job,
    deployments,
    templates,
    applications,
    developers,
    stops,
    balancers,
    resolvers,
    discovery,
    tokens,
    hosts,
    servers,
    managed,
)

SCENARIOS = {scenario.name: scenario for module in MODULES for scenario in module.SCENARIOS}
