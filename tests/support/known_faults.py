"""The marker for a test that states the right behavior, which the product does not have yet."""

import pytest


def known_fault(fault: str) -> pytest.MarkDecorator:
    """Expect a failed assertion. The test fails if it passes, and also for any other error, such as a renamed name."""
    return pytest.mark.xfail(reason=fault, strict=True, raises=AssertionError)
