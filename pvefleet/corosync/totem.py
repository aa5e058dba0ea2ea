"""Plan ``cluster.set-totem``: the new corosync.conf, the changed settings and when they apply, and the findings.

corosync accepts almost any timer values. This module performs the checks that corosync lacks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from parsers.corosync_conf import CorosyncConf, Section
from parsers.errors import ParseError
from pvefleet.cluster.timers import configured, configured_links, whole
from pvefleet.cluster.totem import Applies, ConfEdit, LinkTimers, SettingChange, TotemTimers
from pvefleet.core.finding import Finding
from pvefleet.corosync.corosync_edit import (
    edit,
    edit_findings,
    interface_of,
    settled,
    unreadable,
    with_interface,
    with_version,
    without_setting,
)
from pvefleet.corosync.totem_keys import IDLE, Wanted
from pvefleet.findings.totem import (
    CONF_NOT_READ_AS_MEANT,
    CONSENSUS_SET_BY_HAND,
    CONSENSUS_TOO_SHORT,
    CONSENSUS_TOO_SHORT_FOR_MORE,
    LINK_LOSS_SHOWS_LATE,
    LINK_TIMERS_LATE,
    LOSS_TOO_SLOW_FOR_HA,
    NO_SUCH_LINK,
    TIMERS_REFUSED,
    TOKEN_VERY_SHORT,
    TOTEM_UNCHANGED,
    TOTEM_WAITS_FOR_RESTART,
    TOTEM_WITHOUT_EFFECT,
)

RECOVERY_LIMIT_MS = 30_000
"""Limit for the sum of the token and consensus timeouts in a cluster that has HA resources."""
_SHORTEST_MS, _SHORTEST_HOLD_MS = 30, 14
SHORT_TOKEN_MS = 1000
_CONSENSUS_TENTHS = 12
UNCHANGED = "all requested corosync settings already have these values"


@dataclass(frozen=True, slots=True)
class TotemPlan:
    """The changes that ``cluster.set-totem`` would make.

    Attributes:
        edit: the edit to write; None if nothing changes, in which case ``conf`` is the old configuration.
        before: the effective timers before the change; None if a timer is not a number, which is also a finding.
        after: the effective timers after the change; None in the same case.
    """

    conf: CorosyncConf
    findings: tuple[Finding, ...]
    changes: tuple[SettingChange, ...]
    edit: ConfEdit | None
    before: TotemTimers | None
    after: TotemTimers | None


def plan_totem(
    conf: CorosyncConf,
    settings: Sequence[Wanted],
    node_count: int,
    ha_managed: bool,
    *,
    version: int | None = None,
    links_late: bool = True,
) -> TotemPlan:
    """Return the plan that applies *settings*.

    The effective token timeout grows with *node_count*. *version* is the new config_version and defaults to the next
    one. *links_late* is true if the link timers follow the token timeout one reload late.
    """
    links = {number for node in conf.nodes for number, _ in node.addresses}
    before = _timers(conf, node_count)
    subject = conf.cluster_name
    changed, changes = conf, []
    absent: list[Finding] = []
    for setting in settings:
        if setting.link is not None and setting.link not in links:
            message = (
                f"corosync link {setting.link} does not exist (existing links: {', '.join(map(str, sorted(links)))})"
            )
            absent.append(NO_SUCH_LINK.finding(f"link{setting.link}", message))
            continue
        section = _section_of(changed, setting)
        old = section.get(setting.key.name)
        if old != setting.value:
            changed = _with(changed, section, setting)
            changes.append(SettingChange(setting.name, old, setting.value, setting.key.applies, setting.key.unit))
    if not changes:
        nothing = [] if absent else [TOTEM_UNCHANGED.finding(subject, UNCHANGED)]
        return TotemPlan(conf, (*absent, *nothing), (), None, before, before)
    new = settled(with_version(changed, conf.config_version + 1 if version is None else version))
    after = _timers(new, node_count)
    findings = (
        *absent,
        *edit_findings(conf, new, subject),
        *judged_timers(new, subject, node_count, ha_managed),
        *_effects(new, changes, _late(new, before, after) if links_late else (), after),
    )
    description = "set " + ", ".join(change.key for change in changes)
    return TotemPlan(new, findings, tuple(changes), edit(description, conf, new), before, after)


def _section_of(conf: CorosyncConf, one: Wanted) -> Section:
    """Return the section that holds a setting: ``totem``, or the ``interface`` section of its link."""
    totem = conf.section("totem")
    return totem if one.link is None else interface_of(totem, one.link)


def _with(conf: CorosyncConf, section: Section, one: Wanted) -> CorosyncConf:
    key, value = one.key.name, one.value
    section = without_setting(section, key) if value is None else section.with_setting(key, value)
    return conf.with_section(section) if one.link is None else with_interface(conf, section)


def links_follow_late(old: CorosyncConf, new: CorosyncConf, node_count: int) -> bool:
    """Return whether corosync will still use link timers based on the old token timeout after its reload.

    The check also counts nodes without link 0. If the second reload turns out to be unnecessary, its step is skipped.
    """
    return any(
        _late(new, _timers(old, node_count, counted=counted), _timers(new, node_count, counted=counted))
        for counted in (None, node_count)
    )


def _timers(conf: CorosyncConf, node_count: int, *, counted: int | None = None) -> TotemTimers | None:
    try:
        return configured(conf, node_count, counted=counted)
    except ParseError:
        return None


def judged_timers(
    conf: CorosyncConf, subject: str, node_count: int, ha_managed: bool, *, one_more: bool = True
) -> Iterator[Finding]:
    """Yield :func:`timer_findings`, or a finding for a non-numeric timer unless the file is rejected anyway."""
    try:
        yield from timer_findings(conf, node_count, ha_managed, one_more=one_more)
    except ParseError as error:
        if not any(unreadable(conf, subject)):
            yield CONF_NOT_READ_AS_MEANT.finding(subject, "a timer in corosync.conf is not a number", [str(error)])


def timer_findings(
    conf: CorosyncConf, node_count: int, ha_managed: bool, *, one_more: bool = True
) -> Iterator[Finding]:
    """Yield the problems with the timers in *conf*. With *one_more*, include those that one more node would cause.

    Raises:
        ParseError: a timer is not a whole number.
    """
    subject = conf.cluster_name
    current, larger = configured(conf, node_count), configured(conf, node_count + 1)
    consensus = whole(conf.section("totem"), "consensus")
    if current.consensus * 10 < current.token * _CONSENSUS_TENTHS:
        message = (
            f"the consensus timeout ({current.consensus} ms) is less than 1.2 times "
            f"the effective token timeout ({current.token} ms)"
        )
        yield CONSENSUS_TOO_SHORT.finding(subject, message, [_sum(conf, current)])
    elif one_more and larger.consensus * 10 < larger.token * _CONSENSUS_TENTHS:
        message = (
            f"with one more node, the consensus timeout ({larger.consensus} ms) "
            "would be less than 1.2 times the token timeout"
        )
        yield CONSENSUS_TOO_SHORT_FOR_MORE.finding(subject, message, [_sum(conf, larger)])
    elif consensus:
        yield CONSENSUS_SET_BY_HAND.finding(
            subject, f"the consensus timeout is fixed at {consensus} ms and does not follow the token timeout"
        )
    worst = current.token + current.consensus
    if ha_managed and worst >= RECOVERY_LIMIT_MS:
        message = (
            f"the token ({current.token} ms) and consensus ({current.consensus} ms) timeouts add up to "
            f"{worst / 1000:g} s, which is too long for HA"
        )
        yield LOSS_TOO_SLOW_FOR_HA.finding(subject, message, [_sum(conf, current)])
    refused = tuple(_refused(current))
    if refused:
        yield TIMERS_REFUSED.finding(subject, "corosync would reject these timer values", refused)
    elif current.token < SHORT_TOKEN_MS:
        yield TOKEN_VERY_SHORT.finding(subject, f"the effective corosync token timeout is only {current.token} ms")
    late = [link for link in current.links if _too_late(link, current)]
    if late:
        evidence = [
            f"link {link.link}: ping timeout {link.ping_timeout} ms, ping interval {link.ping_interval} ms"
            for link in late
        ]
        message = f"the token timeout ({current.token} ms) would expire before corosync detects a failed link"
        yield LINK_LOSS_SHOWS_LATE.finding(subject, message, evidence, link=late[0].link)


def _refused(now: TotemTimers) -> Iterator[str]:
    if now.token_retransmit < _SHORTEST_MS:
        yield f"token_retransmit is {now.token_retransmit} ms; corosync requires at least {_SHORTEST_MS} ms"
    if now.hold < _SHORTEST_HOLD_MS:
        yield f"hold is {now.hold} ms; corosync requires at least {_SHORTEST_HOLD_MS} ms"
    if now.consensus < now.join:
        yield f"the consensus timeout ({now.consensus} ms) is less than the join timeout ({now.join} ms)"


def _sum(conf: CorosyncConf, now: TotemTimers) -> str:
    totem = conf.section("totem")
    token = totem.get("token") or "3000 (default)"
    coefficient = totem.get("token_coefficient") or "650 (default)"
    return f"token {token} ms + {max(0, now.counted - 2)} x token_coefficient {coefficient} ms = {now.token} ms"


def _late(
    conf: CorosyncConf, before: TotemTimers | None, after: TotemTimers | None
) -> tuple[tuple[LinkTimers, LinkTimers], ...]:
    """Return the interim and final timers of each link whose timers follow one reload late."""
    if before is None or after is None:
        return ()
    first = configured_links(conf, before.token)
    return tuple((old, new) for old, new in zip(first, after.links, strict=True) if old != new)


def _effects(
    conf: CorosyncConf,
    changes: Sequence[SettingChange],
    late: Sequence[tuple[LinkTimers, LinkTimers]],
    after: TotemTimers | None,
) -> Iterator[Finding]:
    subject = conf.cluster_name
    waiting = [change.key for change in changes if change.applies is Applies.RESTART]
    if waiting:
        message = f"the change to {', '.join(waiting)} takes effect only after corosync is restarted on every node"
        yield TOTEM_WAITS_FOR_RESTART.finding(subject, message)
    if IDLE in {change.key for change in changes}:
        yield TOTEM_WITHOUT_EFFECT.finding(
            subject, f"the corosync setting {IDLE} has no effect with the knet transport"
        )
    slow = [old for old, _ in late if after and _too_late(old, after)]
    if slow and after:
        message = (
            f"until the second reload, the token timeout ({after.token} ms) "
            "would expire before corosync detects a failed link"
        )
        evidence = [f"link {old.link}: ping timeout {old.ping_timeout} ms" for old in slow]
        fix = (
            "Accept this finding for {subject}; the second reload updates the knet ping timers. "
            "Show the running values: `pvefleet cluster.corosync`"
        )
        yield LINK_LOSS_SHOWS_LATE.finding(subject, message, evidence, fix=fix)
    if late:
        lines = [
            f"link {old.link}: ping timeout {old.ping_timeout} ms, then {new.ping_timeout} ms after the second reload"
            for old, new in late
        ]
        yield LINK_TIMERS_LATE.finding(
            subject, "the link timers are adjusted to the new token timeout only by a second corosync reload", lines
        )


def _too_late(link: LinkTimers, now: TotemTimers) -> bool:
    return link.ping_timeout >= now.token or link.ping_interval >= link.ping_timeout
