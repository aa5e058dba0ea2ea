"""The options `--link0` to `--link7` of pvecm."""

from __future__ import annotations

from dataclasses import dataclass

MAX_LINKS = 8


@dataclass(frozen=True, slots=True)
class Link:
    """A link address with an optional priority."""

    address: str
    priority: str = ""

    @classmethod
    def parse(cls, text: str) -> Link:
        """Parse `ADDRESS[,priority=N]`."""
        address, _, rest = text.partition(",")
        return cls(address.removeprefix("address="), rest.removeprefix("priority="))

    def __str__(self) -> str:
        return f"{self.address},priority={self.priority}" if self.priority else self.address


def from_options(options: dict[str, str]) -> dict[int, Link]:
    """Return the links in a command's options, by link number."""
    return {number: Link.parse(options[f"link{number}"]) for number in range(MAX_LINKS) if f"link{number}" in options}


def options(links: dict[int, Link]) -> dict[str, str]:
    """Convert links into `linkN` options."""
    return {f"link{number}": str(link) for number, link in links.items()}
