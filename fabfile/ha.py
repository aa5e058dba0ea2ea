"""High availability: guests under HA, their rules, and where they would go."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet


@fleet(reads=True, local=True)
def status(c):
    """Show HA: manager, guests, rules, nodes.

    Guests with their state and place, nodes with agent and watchdog. Whether a
    rule is satisfied, violated or followed as well as can be is computed here
    from where the guests are; PVE does not tell. Everything comes from files: it
    needs neither the API nor quorum. Times are compared with the clock of the
    node that wrote them; the watchdog is looked at on each node. On a node: inv
    ha.status shows its view alone.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab ha.status
      fab -H @prod ha.status --json
    """
    from pvefleet.ha.status_command import ha_status

    return ha_status(c.fleet)


@fleet(reads=True, local=True)
def rules(c):
    """Show every HA rule and who follows it.

    Proxmox VE 9: the verdict for each guest, and rules that cannot be followed. A
    higher priority is preferred. Strict is what a node affinity rule can be;
    rules among guests always are.
    Exit codes: as ha.status, for rules and what could not be read.
    """
    from pvefleet.facts.section import Section
    from pvefleet.ha.checks import ha_rules_report

    return ha_rules_report(c.fleet.facts(Section.HA))


@fleet(reads=True, local=True)
def groups(c):
    """Show every HA group and who follows it.

    Proxmox VE 8, or not migrated yet: the verdict for each guest. A higher
    priority is preferred: 1,2,3 puts guests on the third node. Proxmox VE 9 has
    rules instead: ha.rules.
    Exit codes: as ha.status, for groups and what could not be read.
    """
    from pvefleet.facts.section import Section
    from pvefleet.ha.checks import ha_groups_report

    return ha_groups_report(c.fleet.facts(Section.HA))


_GUESTS = "Which guests: 100,200-220,web*,@node-X,@tag-X,@pool-X; a leading - excludes."
_OPTIONS = {
    "failback": "Does it move back to a better node? yes or no.",
    "max_restart": "So many more tries to start it on one node.",
    "max_relocate": "So many more tries to start it on another.",
    "comment": "What else is to be known; '' for none.",
}


@fleet(
    names=("guests",),
    changes=True,
    help={"guests": _GUESTS, "state": "started, stopped, disabled or ignored; default: as it is now.", **_OPTIONS},
)
def add(c, guests, state="", failback=None, max_restart=None, max_relocate=None, comment=None):  # noqa: ARG001
    """Put guests under HA.

    HA restarts them, and starts them elsewhere when their node dies. Each goes on
    as it is: none is powered on or off unless --state says so. What keeps one
    from running on another node is said before. Done is when the HA manager says
    so.
    Exit codes: 0 done, 2 no such guest, 3 refused, 20 stopped midway.

      fab ha.add 100,105 --plan
      fab ha.add @tag-prod --max-restart 2
    """
    from pvefleet.ha import guests_command

    options = {"failback": failback, "max_restart": max_restart, "max_relocate": max_relocate, "comment": comment}
    return guests_command.add(guests, state=state, **options)


@fleet(
    name="set",
    names=("guests",),
    changes=True,
    help={"guests": _GUESTS, "state": "started, stopped, disabled or ignored.", **_OPTIONS},
)
def set_(c, guests, state="", failback=None, max_restart=None, max_relocate=None, comment=None):  # noqa: ARG001
    """Change what HA does with guests.

    stopped and disabled shut a guest down, and the plan says so; a disabled one
    is not taken along when its node dies. To have HA keep its hands off a guest
    that runs on: ha.disable.
    Exit codes: 0 done, 2 not under HA, 3 refused, 20 stopped midway.

      fab ha.set 100 --failback no
      fab ha.set 100 --state stopped
    """
    from pvefleet.ha import guests_command

    options = {"failback": failback, "max_restart": max_restart, "max_relocate": max_relocate, "comment": comment}
    return guests_command.change(guests, state=state, **options)


@fleet(names=("guests",), changes=True, help={"guests": _GUESTS})
def disable(c, guests):  # noqa: ARG001
    """Let HA keep its hands off guests for a time.

    They run on, and keep their options and rules; nobody restarts or recovers
    them until ha.enable. Proxmox VE calls it ignored.
    Exit codes: 0 done, 2 not under HA, 3 refused, 20 stopped midway.

      fab ha.disable 100
    """
    from pvefleet.ha.manage_guests import DisableGuests

    return DisableGuests(guests)


@fleet(names=("guests",), changes=True, help={"guests": _GUESTS})
def enable(c, guests):  # noqa: ARG001
    """Let HA look after guests again.

    One that runs is kept running, one that is off stays off.
    Exit codes: 0 done, 2 not under HA, 3 refused, 20 stopped midway.

      fab ha.enable 100
    """
    from pvefleet.ha.manage_guests import EnableGuests

    return EnableGuests(guests)


@fleet(names=("guests",), changes=True, help={"guests": _GUESTS})
def remove(c, guests):  # noqa: ARG001
    """Take guests out of HA: they go on as they are.

    They leave their rules first; a rule that is left with too few is removed.
    Exit codes: 0 done, 2 no such guest, 3 refused, 20 stopped midway.

      fab ha.remove 100
    """
    from pvefleet.ha.manage_guests import RemoveGuests

    return RemoveGuests(guests)


@fleet(changes=True, help={"ignore": "Its guests may be started, stopped and moved by hand meanwhile."})
def disarm(_c, ignore=False):
    """Switch HA off for work on the whole cluster.

    Guests run on; no node resets itself, and nobody recovers them until ha.arm.
    Every report warns of it. Done is when every node has let go of its watchdog.
    Before Proxmox VE 9.2, HA's services are stopped for that, in order.
    Exit codes: 0 done, 3 refused, 21 it is not disarmed.

      fab ha.disarm
    """
    from pvefleet.ha.disarm import DisarmHa

    return DisarmHa("ignore" if ignore else "freeze")


@fleet(
    changes=True,
    iterable=("off",),
    help={"off": "NODE=HOW: this node is off, and how that is known. Repeatable; not needed where its BMC proves it."},
)
def arm(c, off):
    """Switch HA on again.

    Only in one cluster with quorum, while every node is there or proven down: HA
    would start the guests of one that is only cut off a second time.
    Exit codes: 0 done, 3 refused, 21 it is not armed.

      fab ha.arm
      fab ha.arm --off pve03='its console is dark'
    """
    from pvefleet.app.expected_votes import stated_off
    from pvefleet.ha.disarm import ArmHa

    return ArmHa(stated_off(c.fleet, off))


@fleet(
    names=("node", "switch"),
    targets=Targets.ONE,
    changes=True,
    help={"switch": "on: every guest leaves the node. off: they come back."},
)
def maintenance(c, switch):
    """Put a node into maintenance, or end it.

    The same as node.drain and node.undrain.
    Exit codes: 0 done, 3 refused, 20 some guests have not moved.

      fab ha.maintenance pve02 on
    """
    from pvefleet.drain.command import maintenance as meant

    return meant(c.fleet, switch)


_GUEST = "Its number or its name."


@fleet(names=("guest", "to"), changes=True, help={"guest": _GUEST, "to": "The node that takes it."})
def migrate(c, guest, to):
    """Have HA migrate one of its guests.

    A machine that runs goes live, a container by a short stop. Said before: who
    goes along, who is in the way, and whether HA would move it back. The order is
    sent again where HA loses it; a refusal is told in HA's own words.
    Exit codes: 0 done, 2 not under HA, 3 refused, 21 it has not gone.

      fab ha.migrate 100 pve03
    """
    from pvefleet.drain.move_command import target
    from pvefleet.drain.move_guest import MigrateGuest

    return MigrateGuest(guest, target(c.fleet, to))


@fleet(names=("guest", "to"), changes=True, help={"guest": _GUEST, "to": "The node that takes it."})
def relocate(c, guest, to):
    """Have HA move a guest while it is off.

    HA shuts the guest down and starts it on the other node. A VM is stopped by
    force after 60 s; a container is not. Use this for VMs that cannot migrate
    live. Everything else is as with ha.migrate.
    Exit codes: 0 done, 2 not under HA, 3 refused, 21 it has not gone.

      fab ha.relocate 100 pve03
    """
    from pvefleet.drain.move_command import target
    from pvefleet.drain.move_guest import RelocateGuest

    return RelocateGuest(guest, target(c.fleet, to))


_YES = "Do it without asking for consent."


@fleet(
    names=("guest",),
    follows=True,
    iterable=("accept",),
    help={
        "guest": _GUEST,
        "way": "Go this way out, by its name.",
        "plan": "Show all ways; with --way, the plan of that one.",
        "yes": _YES,
        "accept": "Take a risk by name: CODE[:SUBJECT]=REASON. Repeatable.",
    },
)
def recover(c, guest, accept, way="", plan=False, yes=False):
    """Get a guest out of error or recovery.

    Shows why HA gave it up, or which rule keeps it off every node, and the ways
    out with what each costs. On a terminal it asks for one. Done is when the HA
    manager says so.
    Exit codes: 0 done, 2 no such guest or way, 3 refused, 20 stopped midway, 21
    it does not run.

      fab ha.recover 100
      fab ha.recover 100 --way keep --plan
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.ha.recover_command import recover as lead

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return lead(c.fleet, guest, way=way, options=options)


_RULE = {
    "name": "What it is called.",
    "guests": "Which guests under HA: 100,105,web*,@node-X,@tag-X; a leading - excludes.",
    "prefer": "Where they are to be, the best first: pve03,pve01. Alike: pve03/pve01.",
    "avoid": "The nodes where they are not to be.",
    "together": "Keep them on one node.",
    "apart": "Keep each on a node of its own.",
    "strict": "They may be nowhere else, even if that keeps them off.",
    "comment": "What else is to be known; '' for none.",
    "off": "Switched off: it is there, and has no effect.",
}


@fleet(names=("name",), changes=True, help=_RULE)
def add_rule(
    _c, name, guests="", prefer="", avoid="", together=False, apart=False, strict=False, comment=None, off=False
):
    """Make an HA rule: where, and with whom.

    A rule says where its guests may be, or keeps them together or apart. The plan
    shows which guests HA moves because of it. A rule that Proxmox VE would store
    and then ignore is refused, with the one that it is at odds with. Proxmox VE 8
    has groups instead: ha.add-group.
    Exit codes: 0 done, 2 no such guest or node, 3 refused, 20 stopped midway.

      fab ha.add-rule db-apart --guests 104,105 --apart --plan
      fab ha.add-rule web --guests @tag-web --prefer pve03,pve01
    """
    from pvefleet.ha import rules_command

    words = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    return rules_command.add(name, rules_command.wish(**words, comment=comment, off=off))


_CHANGES = {
    **_RULE,
    "guests": "All of its guests, in the place of those that it has.",
    "add_guests": "Guests that come to it.",
    "drop_guests": "Guests that leave it.",
    "no_strict": "They may be elsewhere if they have to.",
    "on": "Switched on again.",
}


@fleet(names=("name",), changes=True, help=_CHANGES)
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
    """Change an HA rule: what is not named stays.

    Guests can be added and dropped one by one. Shown and refused as by
    ha.add-rule.
    Exit codes: 0 done, 2 no such rule, guest or node, 3 refused, 20 stopped
    midway.

      fab ha.set-rule db-apart --add-guests 106
      fab ha.set-rule web --prefer pve02,pve01 --strict
      fab ha.set-rule web --off
    """
    from pvefleet.ha import rules_command

    words = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    words |= {"add_guests": add_guests, "drop_guests": drop_guests, "no_strict": no_strict, "off": off, "on": on}
    return rules_command.change(name, rules_command.wish(**words, comment=comment))


@fleet(names=("name",), changes=True, help={"name": _RULE["name"]})
def remove_rule(_c, name):
    """Remove an HA rule: its guests stay under HA.

    Exit codes: 0 done, 2 no such rule, 3 refused, 20 stopped midway.

      fab ha.remove-rule db-apart
    """
    from pvefleet.ha.manage_rules import RemoveRule

    return RemoveRule(name)


_GROUP = {
    "name": "What it is called.",
    "guests": "Which guests under HA are in it, and no others.",
    "prefer": _RULE["prefer"],
    "avoid": "The nodes where they are not to be: all others are named.",
    "strict": _RULE["strict"],
    "failback": "Do they go back to a better node? yes or no.",
    "comment": _RULE["comment"],
}


@fleet(names=("name",), changes=True, help=_GROUP)
def add_group(_c, name, guests="", prefer="", avoid="", strict=False, failback="", comment=None):
    """Make an HA group (Proxmox VE 8).

    A group says where its guests may be. The plan shows which guests HA moves
    because of it. A guest has one group, and leaves the one that it was in.
    Proxmox VE 9 has rules instead: ha.add-rule.
    Exit codes: 0 done, 2 no such guest or node, 3 refused, 20 stopped midway.

      fab ha.add-group web --guests 100,105 --prefer pve03,pve01
    """
    from pvefleet.ha import rules_command

    words = {"guests": guests, "prefer": prefer, "avoid": avoid, "strict": strict, "failback": failback}
    return rules_command.add_group(name, rules_command.wish(**words, comment=comment))


@fleet(
    names=("name",),
    changes=True,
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

    Its nodes, or who is in it. What is not named stays.
    Exit codes: 0 done, 2 no such group, guest or node, 3 refused, 20 stopped
    midway.

      fab ha.set-group web --add-guests 106
    """
    from pvefleet.ha import rules_command

    words = {"guests": guests, "prefer": prefer, "avoid": avoid, "strict": strict, "failback": failback}
    words |= {"add_guests": add_guests, "drop_guests": drop_guests, "no_strict": no_strict}
    return rules_command.change_group(name, rules_command.wish(**words, comment=comment))


@fleet(names=("name",), changes=True, help={"name": _GROUP["name"]})
def remove_group(_c, name):
    """Remove an HA group (Proxmox VE 8).

    Its guests stay under HA, and may be anywhere.
    Exit codes: 0 done, 2 no such group, 3 refused, 20 stopped midway.

      fab ha.remove-group web
    """
    from pvefleet.ha.manage_groups import RemoveGroup

    return RemoveGroup(name)


@fleet(
    reads=True,
    local=True,
    help={
        "lost": "Nodes that die: pve02,pve03.",
        "drain": "Nodes that are put into maintenance.",
        "add_rule": "The name of a rule, with the options of ha.add-rule.",
        **{name: _RULE[name] for name in ("guests", "prefer", "avoid", "together", "apart", "strict")},
    },
)
def what_if(
    c, lost="", drain="", add_rule="", guests="", prefer="", avoid="", together=False, apart=False, strict=False
):
    """Show where guests would go if nodes were lost.

    Or drained, or if there were another rule; all of it together, too. For every
    guest under HA where it would be and what would keep it from there, and what
    becomes of the others. It changes nothing. It is an estimate: the HA manager's
    way to choose nodes, played through.
    Exit codes: 0 every guest would have its place, 2 no such node or guest, 4
    some would not, 5 the rest would have no quorum, 11 none read.

      fab ha.what-if --lost pve02
      fab ha.what-if --add-rule db --guests 104,105 --apart --lost pve02
    """
    from pvefleet.ha import rules_command
    from pvefleet.ha.what_if_command import suppose

    words = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    return suppose(c.fleet, lost=lost, drain=drain, rule=add_rule, wish=rules_command.wish(**words))


@fleet(
    follows=True,
    help={
        "answers": "A TOML file with guests, prefer, apart and more, in place of questions.",
        "language": "en or fr; default: as the environment says.",
        "plan": "Ask and check, show what it would do, and end.",
        "yes": _YES,
    },
)
def wizard(c, answers="", language="", plan=False, yes=False):
    """Put guests under HA by questions.

    Which guests, where, together or apart. Shows what the cluster lacks for HA,
    what would happen if each node were lost, and every command; then runs them.
    Exit codes: 0 done, 3 refused, nothing changed, 20 stopped midway.

      fab ha.wizard --plan
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.wizards.ha_command import wizard as lead

    return lead(c.fleet, answers=answers, language=language, options=ChangeOptions(plan, yes, as_json=c.as_json))
