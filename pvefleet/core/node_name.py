"""Node names. A host name may include a domain, but a node's name in the cluster never does."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence


def node_name(host_name: str) -> str:
    """Return Proxmox VE's node name for *host_name*: the part before the first dot.

    Letter case is preserved and significant. The name is a directory in ``/etc/pve/nodes`` and an entry in
    corosync.conf, so ``PVE01`` and ``pve01`` are two nodes. Use :func:`same_host` instead to compare names that are
    typed after ``-H`` or come from DNS.
    """
    return host_name.partition(".")[0]


def names_in_cluster(host_names: Sequence[str]) -> tuple[str, ...]:
    """Return Proxmox VE's node names for the host names of one cluster.

    Host names that differ only in their domain keep it, so that the nodes are not confused.
    """
    names = [node_name(host_name) for host_name in host_names]
    occurrences = Counter(names)
    return tuple(short if occurrences[short] == 1 else full for short, full in zip(names, host_names, strict=True))


def same_host(first: str, second: str) -> bool:
    """Check that two host names can name the same host. Case is ignored, and so is a domain that only one has."""
    first, second = first.lower(), second.lower()
    return first == second or (node_name(first) == node_name(second) and not ("." in first and "." in second))


def unknown_node_hint(typed: str, known: Iterable[str], *, otherwise: str = "") -> str:
    """Return a hint for an unknown node name: the node that it is a typo of, else *otherwise*, else all *known* names.

    A node with a different number is never suggested: ``pve2`` is a typo of pve02, but ``pve04`` is none of pve03.
    """
    names = list(known)
    candidates = [name for name in names if _is_typo(typed, name)]
    return f"did you mean {candidates[0]}?" if len(candidates) == 1 else otherwise or f"known names: {', '.join(names)}"


def _is_typo(typed: str, name: str) -> bool:
    """Check that the numbers are equal, and that the letters differ by at most one missing, extra or swapped letter."""
    typed_numbers, name_numbers = ([int(digits) for digits in re.findall("[0-9]+", text)] for text in (typed, name))
    short, long = sorted((re.sub("[^a-z]", "", text.lower()) for text in (typed, name)), key=len)
    dropped = (long[:index] + long[index + 1 :] for index in range(len(long)))
    swapped = (long[:index] + long[index + 1] + long[index] + long[index + 2 :] for index in range(len(long) - 1))
    return typed_numbers == name_numbers and short in {long, *dropped, *swapped}
