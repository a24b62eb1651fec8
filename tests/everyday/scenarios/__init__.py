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
    resizing,
    resolvers,
    runbooks,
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
    resizing,
    runbooks,
    managed,
)

SCENARIOS = {scenario.name: scenario for module in MODULES for scenario in module.SCENARIOS}
