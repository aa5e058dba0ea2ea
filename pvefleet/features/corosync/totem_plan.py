"""Plan ``cluster.set-totem``: the new corosync.conf, the changed settings and when they apply, and the findings.

corosync accepts almost any timer values. This module performs the checks that corosync lacks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from parsers.corosync_conf import CorosyncConf, Section
from parsers.errors import ParseError
from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.totem import (
    CONF_WOULD_BE_MISPARSED,
    CONSENSUS_SET_EXPLICITLY,
    CONSENSUS_TOO_SHORT,
    CONSENSUS_TOO_SHORT_TO_GROW,
    LINK_FAILURE_DETECTED_LATE,
    LINK_TIMERS_NEED_RELOAD,
    NO_SUCH_LINK,
    SETTING_REQUIRES_RESTART,
    TIMEOUTS_TOO_LONG_FOR_HA,
    TIMERS_REJECTED,
    TOKEN_VERY_SHORT,
    TOTEM_UNCHANGED,
    TOTEM_WITHOUT_EFFECT,
)
from pvefleet.core.task_call import TaskCall
from pvefleet.features.corosync.conf_edit import (
    build_edit,
    edit_findings,
    interface_of,
    reparse,
    syntax_findings,
    with_interface,
    with_version,
    without_setting,
)
from pvefleet.features.corosync.totem_keys import UNUSED_WITH_KNET, RequestedSetting
from pvefleet.model.quorum.timers import configured_links, configured_timers, integer_setting
from pvefleet.model.quorum.totem import Applies, ConfEdit, LinkTimers, TotemTimers

RECOVERY_LIMIT_MS = 30_000
"""Limit for the sum of the token and consensus timeouts in a cluster that has HA resources."""
_MIN_RETRANSMIT_MS, _MIN_HOLD_MS = 30, 14
SHORT_TOKEN_MS = 1000
_CONSENSUS_TENTHS = 12
UNCHANGED = "all requested corosync settings already have these values"


@dataclass(frozen=True, slots=True)
class TotemPlan:
    """The findings of ``cluster.set-totem``, and the edit to write, which is None if nothing changes."""

    findings: tuple[Finding, ...]
    edit: ConfEdit | None


def plan_totem(
    conf: CorosyncConf,
    settings: Sequence[RequestedSetting],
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
    before = _timers_or_none(conf, node_count)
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
        if section.get(setting.key.name) != setting.value:
            changed = _apply_setting(changed, section, setting)
            changes.append(setting)
    if not changes:
        nothing = [] if absent else [TOTEM_UNCHANGED.finding(subject, UNCHANGED)]
        return TotemPlan((*absent, *nothing), None)
    new = reparse(with_version(changed, conf.config_version + 1 if version is None else version))
    after = _timers_or_none(new, node_count)
    findings = (
        *absent,
        *edit_findings(conf, new, subject),
        *timer_or_syntax_findings(new, subject, node_count, ha_managed),
        *_effect_findings(new, changes, _late_link_timers(new, before, after) if links_late else (), after),
    )
    description = "set " + ", ".join(change.name for change in changes)
    return TotemPlan(findings, build_edit(description, conf, new))


def _section_of(conf: CorosyncConf, setting: RequestedSetting) -> Section:
    """Return the section that holds a setting: ``totem``, or the ``interface`` section of its link."""
    totem = conf.section("totem")
    return totem if setting.link is None else interface_of(totem, setting.link)


def _apply_setting(conf: CorosyncConf, section: Section, setting: RequestedSetting) -> CorosyncConf:
    key, value = setting.key.name, setting.value
    section = without_setting(section, key) if value is None else section.with_setting(key, value)
    return conf.with_section(section) if setting.link is None else with_interface(conf, section)


def links_follow_late(old: CorosyncConf, new: CorosyncConf, node_count: int) -> bool:
    """Return whether corosync will still use link timers based on the old token timeout after its reload.

    The check also counts nodes without link 0. If the second reload turns out to be unnecessary, its step is skipped.
    """
    return any(
        _late_link_timers(
            new, _timers_or_none(old, node_count, counted=counted), _timers_or_none(new, node_count, counted=counted)
        )
        for counted in (None, node_count)
    )


def _timers_or_none(conf: CorosyncConf, node_count: int, *, counted: int | None = None) -> TotemTimers | None:
    try:
        return configured_timers(conf, node_count, counted=counted)
    except ParseError:
        return None


def timer_or_syntax_findings(
    conf: CorosyncConf, subject: str, node_count: int, ha_managed: bool, *, one_more: bool = True
) -> Iterator[Finding]:
    """Yield :func:`timer_findings`, or a finding for a non-numeric timer unless the file is rejected anyway."""
    try:
        yield from timer_findings(conf, node_count, ha_managed, one_more=one_more)
    except ParseError as error:
        if not any(syntax_findings(conf, subject)):
            yield CONF_WOULD_BE_MISPARSED.finding(subject, "a timer in corosync.conf is not a number", [str(error)])


def timer_findings(
    conf: CorosyncConf, node_count: int, ha_managed: bool, *, one_more: bool = True
) -> Iterator[Finding]:
    """Yield the problems with the timers in *conf*. With *one_more*, include those that one more node would cause.

    Raises:
        ParseError: a timer is not a whole number.
    """
    subject = conf.cluster_name
    current, larger = configured_timers(conf, node_count), configured_timers(conf, node_count + 1)
    consensus = integer_setting(conf.section("totem"), "consensus")
    if current.consensus * 10 < current.token * _CONSENSUS_TENTHS:
        message = (
            f"the consensus timeout ({current.consensus} ms) is less than 1.2 times "
            f"the effective token timeout ({current.token} ms)"
        )
        yield CONSENSUS_TOO_SHORT.finding(subject, message, [_token_formula(conf, current)])
    elif one_more and larger.consensus * 10 < larger.token * _CONSENSUS_TENTHS:
        message = (
            f"with one more node, the consensus timeout ({larger.consensus} ms) "
            "would be less than 1.2 times the token timeout"
        )
        yield CONSENSUS_TOO_SHORT_TO_GROW.finding(subject, message, [_token_formula(conf, larger)])
    elif consensus:
        yield CONSENSUS_SET_EXPLICITLY.finding(
            subject, f"the consensus timeout is fixed at {consensus} ms and does not follow the token timeout"
        )
    worst = current.token + current.consensus
    if ha_managed and worst >= RECOVERY_LIMIT_MS:
        message = (
            f"the token ({current.token} ms) and consensus ({current.consensus} ms) timeouts add up to "
            f"{worst / 1000:g} s, which is too long for HA"
        )
        yield TIMEOUTS_TOO_LONG_FOR_HA.finding(subject, message, [_token_formula(conf, current)])
    refused = tuple(_rejected_values(current))
    if refused:
        yield TIMERS_REJECTED.finding(subject, "corosync would reject these timer values", refused)
    elif current.token < SHORT_TOKEN_MS:
        yield TOKEN_VERY_SHORT.finding(subject, f"the effective corosync token timeout is only {current.token} ms")
    late = [link for link in current.links if _detects_loss_too_late(link, current)]
    if late:
        evidence = [
            f"link {link.link}: ping timeout {link.ping_timeout} ms, ping interval {link.ping_interval} ms"
            for link in late
        ]
        message = f"the token timeout ({current.token} ms) would expire before corosync detects a failed link"
        yield LINK_FAILURE_DETECTED_LATE.finding(subject, message, evidence, link=late[0].link)


def _rejected_values(timers: TotemTimers) -> Iterator[str]:
    if timers.token_retransmit < _MIN_RETRANSMIT_MS:
        yield f"token_retransmit is {timers.token_retransmit} ms; corosync requires at least {_MIN_RETRANSMIT_MS} ms"
    if timers.hold < _MIN_HOLD_MS:
        yield f"hold is {timers.hold} ms; corosync requires at least {_MIN_HOLD_MS} ms"
    if timers.consensus < timers.join:
        yield f"the consensus timeout ({timers.consensus} ms) is less than the join timeout ({timers.join} ms)"


def _token_formula(conf: CorosyncConf, timers: TotemTimers) -> str:
    totem = conf.section("totem")
    token = totem.get("token") or "3000 (default)"
    coefficient = totem.get("token_coefficient") or "650 (default)"
    return f"token {token} ms + {max(0, timers.counted - 2)} x token_coefficient {coefficient} ms = {timers.token} ms"


def _late_link_timers(
    conf: CorosyncConf, before: TotemTimers | None, after: TotemTimers | None
) -> tuple[tuple[LinkTimers, LinkTimers], ...]:
    """Return the interim and final timers of each link whose timers follow one reload late."""
    if before is None or after is None:
        return ()
    first = configured_links(conf, before.token)
    return tuple((old, new) for old, new in zip(first, after.links, strict=True) if old != new)


def _effect_findings(
    conf: CorosyncConf,
    changes: Sequence[RequestedSetting],
    late: Sequence[tuple[LinkTimers, LinkTimers]],
    after: TotemTimers | None,
) -> Iterator[Finding]:
    subject = conf.cluster_name
    waiting = [change.name for change in changes if change.key.applies is Applies.RESTART]
    if waiting:
        message = f"the change to {', '.join(waiting)} takes effect only after corosync is restarted on every node"
        yield SETTING_REQUIRES_RESTART.finding(subject, message)
    if UNUSED_WITH_KNET in {change.name for change in changes}:
        yield TOTEM_WITHOUT_EFFECT.finding(
            subject, f"the corosync setting {UNUSED_WITH_KNET} has no effect with the knet transport"
        )
    slow = [old for old, _ in late if after and _detects_loss_too_late(old, after)]
    if slow and after:
        message = (
            f"until the second reload, the token timeout ({after.token} ms) "
            "would expire before corosync detects a failed link"
        )
        evidence = [f"link {old.link}: ping timeout {old.ping_timeout} ms" for old in slow]
        fix = (
            manual_step("Accept this finding for {subject}; the second reload updates the knet ping timers"),
            pvefleet_step("Show the running values", TaskCall("cluster.corosync")),
        )
        yield LINK_FAILURE_DETECTED_LATE.finding(subject, message, evidence, fix=fix)
    if late:
        lines = [
            f"link {old.link}: ping timeout {old.ping_timeout} ms, then {new.ping_timeout} ms after the second reload"
            for old, new in late
        ]
        yield LINK_TIMERS_NEED_RELOAD.finding(
            subject, "the link timers are adjusted to the new token timeout only by a second corosync reload", lines
        )


def _detects_loss_too_late(link: LinkTimers, timers: TotemTimers) -> bool:
    return link.ping_timeout >= timers.token or link.ping_interval >= link.ping_timeout
