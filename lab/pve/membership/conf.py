"""corosync.conf as Proxmox VE rewrites it: keys are sorted, comments are dropped and the version is incremented."""

from __future__ import annotations

from dataclasses import dataclass, field

from lab.pve import cfs
from lab.pve.layout import ETC_PVE

FILE = ETC_PVE / "corosync.conf"
# The sections that may be repeated, and the key that identifies each instance.
_REPEATED = {"node": "name", "interface": "linknumber"}


@dataclass(slots=True)
class Section:
    """A section with its values, its subsections, and its repeated subsections by type and identifying key."""

    values: dict[str, str] = field(default_factory=dict)
    sections: dict[str, Section] = field(default_factory=dict)
    repeated: dict[str, dict[str, Section]] = field(default_factory=dict)

    def text(self, indent: str = "") -> str:
        """Format the section's content as Proxmox VE does."""
        blocks = {key: f"{indent}{key}: {value}\n" for key, value in self.values.items()}
        for name, section in self.sections.items():
            blocks[name] = _block(name, section, indent)
        for name, group in self.repeated.items():
            blocks[name] = "".join(_block(name, group[key], indent) for key in sorted(group))
        return "".join(blocks[name] for name in sorted(blocks))


def _block(name: str, section: Section, indent: str) -> str:
    # A blank line follows each top-level section.
    return f"{indent}{name} {{\n{section.text(f'{indent}  ')}{indent}}}\n" + ("" if indent else "\n")


def parse(text: str) -> Section:
    """Parse a configuration, dropping comments."""
    top = Section()
    stack: list[tuple[Section, str]] = []
    current = top
    for line in text.splitlines():
        line = line.partition("#")[0].strip()
        if line.endswith("{"):
            stack.append((current, line[:-1].strip()))
            current = Section()
        elif line == "}":
            parent, name = stack.pop()
            if name in _REPEATED:
                parent.repeated.setdefault(name, {})[current.values[_REPEATED[name]]] = current
            else:
                parent.sections[name] = current
            current = parent
        elif line:
            key, _, value = line.partition(":")
            current.values[key.strip()] = value.strip()
    return top


def read() -> Section:
    """Read the cluster's configuration."""
    return parse(cfs.read_once(FILE))


def write(conf: Section) -> None:
    """Increment config_version and write the configuration. In a cluster, the write waits for corosync's reload.

    Raises:
        CommandError: the file cannot be written.
    """
    totem = conf.sections["totem"].values
    totem["config_version"] = str(int(totem["config_version"]) + 1)
    cfs.write(FILE, conf.text())


def nodes(conf: Section) -> dict[str, Section]:
    """Return the node sections by name. Changes to the result modify *conf*."""
    return conf.sections["nodelist"].repeated.setdefault("node", {})


def links(node: Section) -> dict[int, str]:
    """Return a node's addresses by link number."""
    addresses = {key: value for key, value in node.values.items() if key.startswith("ring") and key.endswith("_addr")}
    return {int(key[4:-5]): value for key, value in sorted(addresses.items())}


def errors(conf: Section) -> list[str]:
    """Return the link errors. All nodes must have the same links, and these must match any interface sections."""
    interfaces = {int(number) for number in conf.sections["totem"].repeated.get("interface", {})}
    links_by_node = {name: set(links(node)) for name, node in sorted(nodes(conf).items())}
    messages = []
    for number in sorted(interfaces.union(*links_by_node.values())):
        for name, node_links in links_by_node.items():
            if not interfaces and number not in node_links:
                messages.append(f"node '{name}' is missing link {number}, which is configured on other nodes")
            elif number not in node_links:
                # The real message also lacks the space in "forinterface".
                messages.append(f"node '{name}' is missing address forinterface number {number}")
            elif interfaces and number not in interfaces:
                messages.append(
                    f"node '{name}' has 'ring{number}_addr', but there is no interface number {number} configured"
                )
    return messages
