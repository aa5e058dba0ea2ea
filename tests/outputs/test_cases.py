"""pvefleet's own shell text and parsers give the right result for the output of the real programs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.outputs.case import Case, Reader, all_cases, run_case

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("reader", "case"),
    [pytest.param(reader, case, id=f"{reader.__name__}-{case.kind}") for reader, case in all_cases()],
)
def test_real_output_is_read_correctly(reader: Reader, case: Case, tmp_path: Path) -> None:
    result, node = run_case(reader, case, tmp_path)

    # Every command line must be exactly that of a capture, and all evidence must have been used.
    assert node.calls == {*case.capture_names.split(), *case.real}
    assert result == case.expected, node.answered
