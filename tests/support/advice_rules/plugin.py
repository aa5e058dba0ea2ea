"""A pytest plugin that fails every test in which the product gives advice that breaks a rule of this package."""

from __future__ import annotations

from collections.abc import Generator

import pytest

from tests.support.advice_rules import recorder


def pytest_configure(config: pytest.Config) -> None:
    patch = pytest.MonkeyPatch()
    recorder.install(patch)
    config.add_cleanup(patch.undo)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None, None, None]:
    """Check the advice of the test and its fixtures. A test that has failed already keeps its own failure."""
    try:
        yield
    finally:
        violations = recorder.take_violations()
    if violations:
        pytest.fail("\n".join(("unsafe advice (see tests/support/advice_rules):", *violations)), pytrace=False)
