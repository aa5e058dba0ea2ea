"""Options of the parser tests: ``pytest tests/parsers --mutations 1000000`` and ``--write-golden``."""

from __future__ import annotations

import pytest

from tests.support.sweep_sampling import SAMPLING


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("parsers")
    group.addoption("--mutations", type=int, help="how many mutated inputs to feed, over all parsers together")
    group.addoption("--write-golden", action="store_true", help="write .json for fixtures that have none; review them")


@pytest.fixture(scope="session")
def mutations(request: pytest.FixtureRequest) -> int:
    """Return the total number of mutated inputs to test, across all parsers."""
    # The option is unknown when the whole suite runs, because pytest then loads this file after parsing the options.
    return request.config.getoption("--mutations", None) or (1_000_000 if SAMPLING.complete else 6000)


@pytest.fixture(scope="session")
def write_golden(request: pytest.FixtureRequest) -> bool:
    """Return whether missing golden files may be written."""
    return bool(request.config.getoption("--write-golden", False))
