"""A fixture that runs ``fab`` on a lab with a separate state directory, and checks the exit code."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.system.conftest import CommandResult, Operator

Fab = Callable[..., CommandResult]


@pytest.fixture
def fab(operator: Operator, tmp_path: Path) -> Fab:
    """Return a function that runs ``fab`` and asserts that it exits with *code*."""

    def run(*argv: str, code: int = 0) -> CommandResult:
        ran = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert ran.exit == code, (argv, ran.out, ran.err)
        return ran

    return run
