"""Lint accepts a parameter's default unless it is known to be invalid."""

from __future__ import annotations

import pytest

from pvefleet.features.runbooks.lint import lint_errors, sample_values
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.runbooks import parse_test_runbook


@pytest.mark.parametrize(
    ("kind", "default", "guests", "valid"),
    [
        ("restorable-guest", "100", None, True),
        ("restorable-guest", "100", ["101"], True),
        ("restorable-guest", "web", None, False),
        ("guest", "100", None, True),
        ("guest", "100", ["101"], False),
        ("job", "100-0", None, True),
        ("job", "100-0", ["101"], False),
        ("job", "100", None, False),
        ("node", "pve09", None, False),
    ],
)
def test_runbook_lint_reports_a_parameter_default_only_if_it_is_known_to_be_invalid(
    kind: str, default: str, guests: list[str] | None, *, valid: bool
) -> None:
    front = f'[parameters.subject]\nabout = "anything"\nis = "{kind}"\ndefault = "{default}"\n'
    runbook = parse_test_runbook("## Step\n```console\npve01# true\n```\n", front)

    errors = lint_errors(runbook, sample_values("lab", fleet_of(World(3)).entries), lambda _: {}, guests)

    assert ["invalid default" in error for error in errors] == ([] if valid else [True])
