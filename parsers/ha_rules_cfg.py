"""``/etc/pve/ha/rules.cfg``: the node affinity and resource affinity rules of HA. Since Proxmox VE 9.

Schema::

    [{"id": string, "type": string, "resources": [string], "nodes": [[string, integer or null]], "strict": boolean,
      "affinity": string or null, "disabled": boolean, "comment": string, "extra": [[string, string]]}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._section_config import ConfigSection, read_sections
from parsers._shape import Info, jc_parser
from parsers._source import percent_decoded

NAME = "ha_rules_cfg"
info = Info("`/etc/pve/ha/rules.cfg` file parser", ("file",), ("cat /etc/pve/ha/rules.cfg",))

_KNOWN = frozenset({"resources", "nodes", "strict", "affinity", "disable", "comment"})


@dataclass(frozen=True, slots=True)
class HaRule:
    """One HA rule.

    Attributes:
        id: the rule's name.
        type: ``node-affinity`` or ``resource-affinity``.
        resources: the HA resources that the rule applies to, such as ``vm:100``.
        nodes: for node affinity the nodes and their priorities, higher is preferred; None counts as 0.
        strict: for node affinity, whether the resources may run only on these nodes.
        affinity: for resource affinity ``positive`` (together) or ``negative`` (apart). For node affinity ``negative``
            if the resources avoid the nodes, since pve-ha-manager 5.2.5; None means ``positive``.
        disabled: whether the rule is disabled.
        comment: the operator's comment, decoded.
        extra: options that this parser does not know.
    """

    id: str
    type: str
    resources: tuple[str, ...]
    nodes: tuple[tuple[str, int | None], ...]
    strict: bool
    affinity: str | None
    disabled: bool
    comment: str
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> tuple[HaRule, ...]:
    """Read rules.cfg; an empty file has no rule.

    Raises:
        ParseError: a line is not understood, a required option is missing, or a rule or option occurs twice.
    """
    return tuple(map(_rule, read_sections(NAME, text)))


def _rule(section: ConfigSection) -> HaRule:
    section.required("resources")
    if section.type == "node-affinity":
        section.required("nodes")
    if section.type == "resource-affinity":
        section.required("affinity")
    return HaRule(
        id=section.id,
        type=section.type,
        resources=section.words("resources"),
        nodes=section.priorities("nodes"),
        strict=section.flag("strict") or False,
        affinity=section.get("affinity"),
        disabled=section.flag("disable") or False,
        comment=percent_decoded(section.get("comment") or ""),
        extra=section.extra(_KNOWN),
    )


parse = jc_parser(read)
