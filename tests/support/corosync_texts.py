"""The texts of corosync.conf and of corosync's cmap, for the in-memory cluster."""

from __future__ import annotations

from functools import lru_cache

from parsers import corosync_conf
from pvefleet.model.quorum.timers import configured_timers

read_conf = lru_cache(maxsize=256)(corosync_conf.read)
"""A cached parser, because the same texts are parsed many times."""


def conf_text(
    count: int = 3, *, links: int = 2, version: int = 3, totem: str = "", quorum: str = "", votes: int = 1
) -> str:
    """Return a corosync.conf as pvecm writes it, with one comment by the operator.

    Args:
        count: the number of nodes, which are named from pve01 upwards.
        links: the number of links. The first link uses the addresses 10.77.0.N.
        version: the ``config_version``.
        totem, quorum: additional lines for these sections.
        votes: the votes of each node.
    """
    nodes = "".join(
        f"  node {{\n    name: pve{n:02d}\n    nodeid: {n}\n    quorum_votes: {votes}\n"
        + "".join(f"    ring{k}_addr: 10.{77 + k}.0.{n}\n" for k in range(links))
        + "  }\n"
        for n in range(1, count + 1)
    )
    interfaces = "".join(f"  interface {{\n    linknumber: {k}\n  }}\n" for k in range(links))

    def lines(text: str) -> str:
        return "".join(f"  {line}\n" for line in text.splitlines())

    return (
        "# ours\nlogging {\n  debug: off\n  to_syslog: yes\n}\n\n"
        f"nodelist {{\n{nodes}}}\n\n"
        f"quorum {{\n  provider: corosync_votequorum\n{lines(quorum)}}}\n\n"
        f"totem {{\n  cluster_name: lab\n  config_version: {version}\n{interfaces}  ip_version: ipv4-6\n"
        f"  link_mode: passive\n  secauth: on\n{lines(totem)}  version: 2\n}}\n"
    )


@lru_cache(maxsize=256)
def cmap_text(text: str, *, reload_status: int | None = 1, lag: str | None = None, more: str = "") -> str:
    """Return the output of ``corosync-cmapctl`` on a node that runs the configuration *text*.

    Args:
        text: the running configuration.
        reload_status: the result of the last reload; None if corosync has never reloaded.
        lag: the configuration whose link timers are still in effect; by default *text*.
        more: additional lines.
    """
    conf = read_conf(text)
    lines = [] if reload_status is None else [f"config.reload_status (i32) = {reload_status}"]
    for place, node in enumerate(conf.section("nodelist").sections("node")):
        for key, value in node.settings():
            kind = "u32" if value.isdecimal() else "str"
            lines.append(f"nodelist.node.{place}.{key} ({kind}) = {value}")
    for name in ("totem", "quorum", "logging"):
        section = conf.find(name)
        for key, value in section.settings() if section else ():
            kind = "u64" if key == "config_version" else "u32" if value.isdecimal() else "str"
            lines.append(f"{name}.{key} ({kind}) = {value}")
    links: dict[str, str] = {}
    for interface in conf.section("totem").sections("interface"):
        number = interface.get("linknumber") or 0
        links[f"{number}.bindnetaddr (str)"] = "10.0.0.0"
        for key, value in interface.settings():
            if key == "ringnumber":
                links[f"{key} (str)"] = value
            elif key not in {"linknumber", "bindnetaddr"}:
                links[f"{number}.{key} (u32)"] = value
    lines += [f"totem.interface.{key} = {value}" for key, value in links.items()]
    timers = configured_timers(conf)
    for key in ("token", "consensus", "join", "hold", "token_retransmit", "token_retransmits_before_loss_const"):
        lines.append(f"runtime.config.totem.{key} (u32) = {getattr(timers, key)}")
    for link in configured_timers(read_conf(lag or text)).links:
        place = f"runtime.config.totem.interface.{link.link}"
        lines.append(f"{place}.knet_ping_interval (u32) = {link.ping_interval}")
        lines.append(f"{place}.knet_ping_timeout (u32) = {link.ping_timeout}")
    return "\n".join([*lines, *more.splitlines()]) + "\n"
