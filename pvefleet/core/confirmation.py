"""How a typed confirmation is compared with the expected text."""


def same_confirmation(typed: str, expected: str) -> bool:
    """Check that *typed* is *expected*, ignoring spacing and letter case."""
    return "".join(typed.split()).casefold() == "".join(expected.split()).casefold()
