"""What a node is called. A machine's host name may have a domain; its name in the cluster has none."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence


def node_name(host_name: str) -> str:
    """Return what Proxmox VE calls the machine with this host name: all of it before the first dot.

    Capitals stay as they are, and count: the name is a directory in ``/etc/pve/nodes`` and an entry of corosync.conf,
    so ``PVE01`` and ``pve01`` are two nodes. What is typed after ``-H``, and what comes by way of DNS, is compared by
    :func:`same_host` instead.
    """
    return host_name.partition(".")[0]


def names_in_cluster(host_names: Sequence[str]) -> tuple[str, ...]:
    """Return what Proxmox VE calls the machines that are listed as one cluster's.

    Those that a domain alone tells apart keep it, so that none is taken for another.
    """
    names = [node_name(host_name) for host_name in host_names]
    times = Counter(names)
    return tuple(own if times[own] == 1 else full for own, full in zip(names, host_names, strict=True))


def same_host(one: str, other: str) -> bool:
    """May two host names be one machine's? Capitals do not count, as in DNS, and a domain only where both have one."""
    one, other = one.lower(), other.lower()
    return one == other or (node_name(one) == node_name(other) and not ("." in one and "." in other))


def hint_at(typed: str, known: Iterable[str], *, otherwise: str = "") -> str:
    """Return what to say of a name that no node has: the node that it is a slip for, else *otherwise*, else all nodes.

    No other node is suggested, however near its name: ``pve2`` is a slip for pve02, ``pve04`` none for pve03.
    """
    names = list(known)
    slips = [name for name in names if _is_slip(typed, name)]
    return f"did you mean {slips[0]}?" if len(slips) == 1 else otherwise or f"known names: {', '.join(names)}"


def _is_slip(typed: str, name: str) -> bool:
    """Are the numbers the same, and the letters but for one too few or too many, or two in the wrong order?"""
    numbers, others = ([int(run) for run in re.findall("[0-9]+", one)] for one in (typed, name))
    short, long = sorted((re.sub("[^a-z]", "", one.lower()) for one in (typed, name)), key=len)
    dropped = (long[:at] + long[at + 1 :] for at in range(len(long)))
    swapped = (long[:at] + long[at + 1] + long[at] + long[at + 2 :] for at in range(len(long) - 1))
    return numbers == others and short in {long, *dropped, *swapped}
