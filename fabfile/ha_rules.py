"""The ``ha`` tasks for rules (Proxmox VE 9) and groups (Proxmox VE 8)."""

from pvefleet.cli.option_help import HA_RULE_HELP
from pvefleet.cli.task import fleet


@fleet(reads=True, local=True)
def rules(c):
    """Show HA rules and whether they are satisfied.

    For Proxmox VE 9. Shows the compliance of each resource, and rules that the
    CRM ignores because of conflicts. Nodes with a higher priority are preferred.
    A node affinity rule can be strict; a resource affinity rule always is.
    Exit codes: as for ha.status, counting only rules and unreadable sources.
    """
    from pvefleet.facts.pve.ha import HA
    from pvefleet.features.ha.checks import ha_rules_report

    return ha_rules_report(c.fleet.facts(HA))


@fleet(reads=True, local=True)
def groups(c):
    """Show HA groups and whether they are satisfied.

    For Proxmox VE 8, and for groups not yet migrated to rules (see ha.rules).
    Shows the compliance of each resource. Nodes with a higher priority are
    preferred: with priorities 1,2,3, guests run on the third node.
    Exit codes: as for ha.status, counting only groups and unreadable sources.
    """
    from pvefleet.facts.pve.ha import HA
    from pvefleet.features.ha.checks import ha_groups_report

    return ha_groups_report(c.fleet.facts(HA))


@fleet(procedure="ha.manage_rules:AddRule", needs="quorum", positional=("name",), help=HA_RULE_HELP)
def add_rule(
    _c, name, guests="", prefer="", avoid="", together=False, apart=False, strict=False, comment=None, off=False
):
    """Create a node or resource affinity rule.

    A node affinity rule sets the nodes for its resources; a resource affinity
    rule keeps them together or apart. The plan shows which guests HA will move.
    A conflicting rule, which Proxmox VE would save and then ignore, is refused.
    On Proxmox VE 8, use ha.add-group.
    Exit codes: 0 done, 2 no such guest or node, 3 refused, 20 stopped midway.

      pvefleet ha.add-rule db-apart --guests 104,105 --apart --plan
      pvefleet ha.add-rule web --guests @tag-web --prefer pve03,pve01
    """
    from pvefleet.features.ha import rules_command

    rule = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    return rules_command.add_rule(name, rules_command.parse_rule_options(**rule, comment=comment, off=off))


_CHANGES = {
    **HA_RULE_HELP,
    "guests": "Replace the rule's resources with these guests.",
    "add_guests": "HA resources to add.",
    "drop_guests": "HA resources to remove.",
    "no_strict": "Allow other nodes if no preferred node is available.",
    "on": "Enable the rule again.",
}


@fleet(procedure="ha.manage_rules:SetRule", needs="quorum", positional=("name",), help=_CHANGES)
def set_rule(
    _c,
    name,
    guests="",
    add_guests="",
    drop_guests="",
    prefer="",
    avoid="",
    together=False,
    apart=False,
    strict=False,
    no_strict=False,
    comment=None,
    off=False,
    on=False,
):
    """Change an HA rule.

    Settings that you do not pass are kept. The plan and the conflict checks are
    the same as for ha.add-rule.
    Exit codes: 0 done, 2 no such rule, guest or node, 3 refused, 20 stopped
    midway.

      pvefleet ha.set-rule db-apart --add-guests 106
      pvefleet ha.set-rule web --prefer pve02,pve01 --strict
      pvefleet ha.set-rule web --off
    """
    from pvefleet.features.ha import rules_command

    rule = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    rule |= {"add_guests": add_guests, "drop_guests": drop_guests, "no_strict": no_strict, "off": off, "on": on}
    return rules_command.set_rule(name, rules_command.parse_rule_options(**rule, comment=comment))


@fleet(procedure="ha.manage_rules:RemoveRule", positional=("name",), help={"name": HA_RULE_HELP["name"]})
def remove_rule(_c, name):
    """Delete an HA rule; its resources stay in HA.

    Exit codes: 0 done, 2 no such rule, 3 refused, 20 stopped midway.

      pvefleet ha.remove-rule db-apart
    """
    from pvefleet.features.ha.manage_rules import RemoveRule

    return RemoveRule(name)


_GROUP = {
    "name": "Name of the group.",
    "guests": "The complete list of HA resources in the group.",
    "prefer": HA_RULE_HELP["prefer"],
    "avoid": "Nodes that the resources should not run on. The group lists all other nodes.",
    "strict": HA_RULE_HELP["strict"],
    "failback": "Move the resources back when a node with higher priority is available: yes or no.",
    "comment": HA_RULE_HELP["comment"],
}


@fleet(procedure="ha.manage_groups:AddGroup", positional=("name",), help=_GROUP)
def add_group(_c, name, guests="", prefer="", avoid="", strict=False, failback="", comment=None):
    """Create an HA group (Proxmox VE 8).

    A group sets the nodes for its resources. The plan shows which guests HA will
    move. A resource can be in only one group, so it leaves its previous group.
    On Proxmox VE 9, use ha.add-rule.
    Exit codes: 0 done, 2 no such guest or node, 3 refused, 20 stopped midway.

      pvefleet ha.add-group web --guests 100,105 --prefer pve03,pve01
    """
    from pvefleet.features.ha import rules_command

    group = {"guests": guests, "prefer": prefer, "avoid": avoid, "strict": strict, "failback": failback}
    return rules_command.add_group(name, rules_command.parse_rule_options(**group, comment=comment))


@fleet(
    procedure="ha.manage_groups:SetGroup",
    positional=("name",),
    help={**_GROUP, **{name: _CHANGES[name] for name in ("add_guests", "drop_guests", "no_strict")}},
)
def set_group(
    _c,
    name,
    guests="",
    add_guests="",
    drop_guests="",
    prefer="",
    avoid="",
    strict=False,
    no_strict=False,
    failback="",
    comment=None,
):
    """Change an HA group (Proxmox VE 8).

    Changes the group's nodes or resources. Settings you do not pass are kept.
    Exit codes: 0 done, 2 no such group, guest or node, 3 refused, 20 stopped
    midway.

      pvefleet ha.set-group web --add-guests 106
    """
    from pvefleet.features.ha import rules_command

    group = {"guests": guests, "prefer": prefer, "avoid": avoid, "strict": strict, "failback": failback}
    group |= {"add_guests": add_guests, "drop_guests": drop_guests, "no_strict": no_strict}
    return rules_command.set_group(name, rules_command.parse_rule_options(**group, comment=comment))


@fleet(procedure="ha.manage_groups:RemoveGroup", positional=("name",), help={"name": _GROUP["name"]})
def remove_group(_c, name):
    """Delete an HA group (Proxmox VE 8).

    The group's resources stay in HA and can then run on any node.
    Exit codes: 0 done, 2 no such group, 3 refused, 20 stopped midway.

      pvefleet ha.remove-group web
    """
    from pvefleet.features.ha.manage_groups import RemoveGroup

    return RemoveGroup(name)
