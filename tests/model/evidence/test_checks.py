"""Tests the evidence levels E0 to E4: what each level requires, and that missing information never raises the level."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.bmc import BmcMachine, Power, PowerReading
from pvefleet.core.evidence import (
    WORKSTATION,
    Evidence,
    FencingState,
    OperatorStatement,
    ProbeMethod,
    ProbeSign,
    Proof,
    Vantage,
)
from pvefleet.core.evidence_level import Level
from pvefleet.model.evidence.checks import checked_reading, default_minimum, evaluate_evidence
from tests.support.scenarios.evidence_checks import (
    OPERATOR_STATEMENT,
    PROBE_PATHS,
    evidence_of_no_response,
    make_probe_result,
)

ARMED = FencingState("pve01", "active", "active", False, seconds_without_quorum=200.0, seconds_since_lrm_round=210.0)
OFF = (PowerReading(100.0, Power.OFF, "PowerState Off"), PowerReading(103.0, Power.OFF, "PowerState Off"))


def levels_met(proof: Proof) -> list[str]:
    return [result.level.value for result in proof.rungs if result.holds]


class TestEvidenceLevels:
    @pytest.mark.parametrize(
        ("evidence", "level", "met_levels"),
        [
            (evidence_of_no_response(), Level.E1, ["E1"]),
            (evidence_of_no_response(WORKSTATION, "pve01"), Level.E1, ["E1"]),
            (evidence_of_no_response("pve01", "pve03"), Level.E1, ["E1"]),
            (evidence_of_no_response("pve01"), Level.E0, []),
            (evidence_of_no_response(WORKSTATION), Level.E0, []),
            (Evidence("pve02", (), ()), Level.E0, []),
            (evidence_of_no_response(fencing=(ARMED,)), Level.E2, ["E1", "E2"]),
            (evidence_of_no_response(statement=OPERATOR_STATEMENT), Level.E3, ["E1", "E3"]),
            (evidence_of_no_response(statement=OPERATOR_STATEMENT, fencing=(ARMED,)), Level.E3, ["E1", "E2", "E3"]),
            (evidence_of_no_response(power=OFF), Level.E4, ["E1", "E4"]),
            (
                evidence_of_no_response(power=OFF, statement=OPERATOR_STATEMENT, fencing=(ARMED,)),
                Level.E4,
                ["E1", "E2", "E3", "E4"],
            ),
            (evidence_of_no_response("pve01", power=OFF, statement=OPERATOR_STATEMENT, fencing=(ARMED,)), Level.E0, []),
        ],
    )
    def test_each_combination_of_evidence_reaches_the_expected_level(
        self, evidence: Evidence, level: Level, met_levels: list[str]
    ) -> None:
        proof = evaluate_evidence(evidence, Level.E4)
        assert (proof.level, levels_met(proof), proof.alive) == (level, met_levels, False)

    @pytest.mark.parametrize("method", list(ProbeMethod))
    def test_one_sign_of_life_outweighs_all_evidence_that_a_node_is_down(self, method: ProbeMethod) -> None:
        best = evidence_of_no_response(power=OFF, statement=OPERATOR_STATEMENT, fencing=(ARMED,))
        proof = evaluate_evidence(
            replace(best, probes=(*best.probes, make_probe_result("pve03", method, "x", ProbeSign.ALIVE))), Level.E2
        )
        assert (proof.alive, proof.level, proof.suffices, levels_met(proof)) == (True, Level.E0, False, [])
        assert [(finding.code, finding.acceptable) for finding in proof.findings] == [
            ("EVD-E-0001", False),
            ("EVD-W-0004", False),
        ]
        name = {ProbeMethod.MEMBER: "membership", ProbeMethod.LRM: "LRM"}.get(method, method.value)
        assert proof.findings[0].evidence == (f"pve03: {name} x: answers",)

    def test_a_bmc_that_reports_power_on_is_a_sign_of_life(self) -> None:
        proof = evaluate_evidence(
            evidence_of_no_response(
                statement=OPERATOR_STATEMENT, power=(PowerReading(1.0, Power.ON, "PowerState On"),)
            ),
            Level.E3,
        )
        assert (proof.alive, proof.suffices) == (True, False)

    @pytest.mark.parametrize("name", [WORKSTATION, "pve01"])
    def test_a_vantage_point_that_reaches_no_other_node_gives_no_evidence(self, name: str) -> None:
        complete = evidence_of_no_response(WORKSTATION, "pve01")
        deaf = tuple(
            replace(vantage, deaf="hears nobody") if vantage.name == name else vantage for vantage in complete.vantages
        )
        proof = evaluate_evidence(replace(complete, vantages=deaf), Level.E3)
        assert (proof.level, proof.alive) == (Level.E0, False)
        assert f"{name}: hears nobody" in proof.findings[0].evidence

    @pytest.mark.parametrize("sign", [ProbeSign.UNKNOWN, None])
    def test_a_missing_or_inconclusive_probe_does_not_count_as_no_response(self, sign: ProbeSign | None) -> None:
        complete = evidence_of_no_response(WORKSTATION, "pve01")
        missing = complete.probes[2]
        probes = tuple(probe for probe in complete.probes if probe is not missing)
        evidence = replace(
            complete, probes=probes if sign is None else (*probes, replace(missing, sign=sign, why="no ping here"))
        )
        proof = evaluate_evidence(evidence, Level.E3)
        assert proof.level is Level.E0
        assert [finding.code for finding in proof.findings] == ["EVD-E-0002"]
        reason = "not probed" if sign is None else "no ping here"
        assert proof.findings[0].evidence == (f"pve01: ping 10.77.0.2: {reason}",)


class TestWatchdog:
    @pytest.mark.parametrize(
        ("change", "doubt"),
        [
            ({"state": None}, "LRM state of the node is unknown"),
            ({"mode": None}, "LRM state of the node is unknown"),
            ({"state": "wait_for_agent_lock"}, "its watchdog may not have been armed"),
            ({"state": "lost_agent_lock"}, "its watchdog may not have been armed"),
            ({"mode": "maintenance"}, "its watchdog may not have been armed"),
            ({"mode": "shutdown"}, "its watchdog may not have been armed"),
            ({"disarmed": True}, "HA is disarmed"),
            ({"disarmed": None}, "unknown whether HA is armed"),
            ({"seconds_without_quorum": 0.0}, "the node may still be quorate"),
            ({"seconds_without_quorum": None}, "unknown how long the node has been without quorum"),
            (
                {"seconds_without_quorum": 179.4},
                "without quorum for 179 s; a watchdog reset is certain only after 180 s",
            ),
            (
                {"seconds_since_lrm_round": 12.0},
                "LRM updated its status 12 s ago; a watchdog reset is certain only after 180 s",
            ),
            ({"seconds_since_lrm_round": None}, "last LRM status update is unknown"),
        ],
    )
    def test_any_doubt_about_the_watchdog_reset_prevents_evidence_level_e2(
        self, change: dict[str, object], doubt: str
    ) -> None:
        proof = evaluate_evidence(evidence_of_no_response(fencing=(replace(ARMED, **change),)), Level.E2)  # type: ignore[arg-type]
        assert (proof.level, proof.suffices) == (Level.E1, False)
        assert any(doubt in line for line in proof.rungs[1].lines), proof.rungs[1].lines

    def test_watchdog_evidence_suffices_only_if_the_required_level_is_e2(self) -> None:
        assert evaluate_evidence(evidence_of_no_response(fencing=(ARMED,)), Level.E2).suffices
        assert not evaluate_evidence(evidence_of_no_response(fencing=(ARMED,)), Level.E3).suffices

    def test_one_peer_that_knows_the_fencing_state_is_enough_for_level_e2(self) -> None:
        uninformed = FencingState("pve03", None, None, None, None, None)
        assert evaluate_evidence(evidence_of_no_response(fencing=(uninformed, ARMED)), Level.E2).suffices


class TestOperatorStatement:
    @pytest.mark.parametrize(
        ("statement", "why"),
        [
            (None, "no operator has stated that pve02 is off"),
            (
                OperatorStatement("pve03 is off", "I pulled the plug"),
                "the operator statement must be 'pve02 is off', not 'pve03 is off'",
            ),
            (
                OperatorStatement("pve02 is off.", "I pulled the plug"),
                "the operator statement must be 'pve02 is off', not 'pve02 is off.'",
            ),
            (
                OperatorStatement("pve02 is off", "  "),
                "the operator statement does not say how the power-off was verified",
            ),
        ],
    )
    def test_an_operator_statement_needs_the_exact_text_and_a_reason(
        self, statement: OperatorStatement | None, why: str
    ) -> None:
        proof = evaluate_evidence(evidence_of_no_response(statement=statement), Level.E3)
        assert (proof.level, proof.suffices) == (Level.E1, False)
        assert why in proof.rungs[2].why

    def test_level_e3_quotes_the_reason_from_the_operator_statement(self) -> None:
        assert (
            "I pulled both plugs"
            in evaluate_evidence(evidence_of_no_response(statement=OPERATOR_STATEMENT), Level.E3).rungs[2].why
        )


class TestBmc:
    @pytest.mark.parametrize(
        ("power", "holds"),
        [
            ((), False),
            (OFF[:1], False),
            ((OFF[0], replace(OFF[0], at=101.9)), False),
            (OFF, True),
            ((OFF[0], PowerReading(101.0, Power.UNKNOWN, "no answer"), OFF[1]), True),
            ((OFF[0], PowerReading(103.0, Power.UNKNOWN, "no answer")), False),
        ],
    )
    def test_level_e4_needs_two_power_off_readings_some_seconds_apart(
        self, power: tuple[PowerReading, ...], holds: bool
    ) -> None:
        assert evaluate_evidence(evidence_of_no_response(power=power), Level.E4).suffices is holds

    @pytest.mark.parametrize(
        ("host_name", "power"),
        [
            ("", Power.OFF),
            ("pve02", Power.OFF),
            ("PVE02.example.net", Power.OFF),
            ("XCC-7X06-J30012AB", Power.OFF),
            ("host is unnamed", Power.OFF),
            ("pve03", Power.UNKNOWN),
            ("pve03.example.net", Power.UNKNOWN),
        ],
    )
    def test_a_power_reading_is_unknown_if_the_bmc_reports_the_name_of_another_node(
        self, host_name: str, power: Power
    ) -> None:
        reading = PowerReading(1.0, Power.OFF, "PowerState Off", BmcMachine(host_name))
        assert checked_reading(reading, "pve02", ("pve01", "pve03")).power is power


class TestMinimum:
    def test_the_default_minimum_level_is_e4_with_a_bmc_and_e3_without(self) -> None:
        assert (default_minimum(has_bmc=True), default_minimum(has_bmc=False)) == (Level.E4, Level.E3)

    @pytest.mark.parametrize("minimum", [Level.E0, Level.E1])
    def test_unanswered_probes_alone_never_suffice_even_if_the_minimum_is_e0_or_e1(self, minimum: Level) -> None:
        proof = evaluate_evidence(evidence_of_no_response(), minimum)
        assert (proof.level, proof.minimum, proof.suffices) == (Level.E1, Level.E2, False)
        assert [(finding.code, finding.acceptable) for finding in proof.findings] == [("EVD-E-0003", False)]

    def test_insufficient_evidence_gives_a_finding_with_a_line_for_each_missing_level(self) -> None:
        (finding,) = evaluate_evidence(
            evidence_of_no_response(fencing=(replace(ARMED, seconds_without_quorum=30.0),)), Level.E4
        ).findings
        assert finding.message == (
            "pve02 is not confirmed down: evidence level is E1 (unresponsive), but E4 (BMC reports power "
            "off) is required"
        )
        assert [line[:2] for line in finding.evidence] == ["E2", "E3", "E4"]

    def test_sufficient_evidence_produces_no_findings(self) -> None:
        assert evaluate_evidence(evidence_of_no_response(power=OFF), Level.E4).findings == ()


SIGNS = st.sampled_from([*[ProbeSign.SILENT] * 6, ProbeSign.UNKNOWN, ProbeSign.ALIVE])
AGES = st.one_of(st.none(), st.floats(0, 400))
OPTIONAL_BOOLEANS = st.sampled_from([None, True, False, False])


@st.composite
def evidences(draw: st.DrawFn) -> Evidence:
    """Generate arbitrary evidence, biased towards evidence that the node is down."""
    names = draw(st.lists(st.sampled_from(sorted(PROBE_PATHS)), unique=True))
    vantages = tuple(
        Vantage(name, PROBE_PATHS[name], draw(st.sampled_from(["", "", "", "hears nobody"]))) for name in names
    )
    probes = [
        make_probe_result(name, method, place, draw(SIGNS)) for name in names for method, place in PROBE_PATHS[name]
    ]
    kept = tuple(probe for probe in probes if draw(st.integers(0, 9)))
    fencing = draw(
        st.lists(
            st.builds(
                FencingState,
                st.sampled_from(["pve01", "pve03"]),
                st.sampled_from([None, "active", "active", "wait_for_agent_lock"]),
                st.sampled_from([None, "active", "active", "maintenance"]),
                OPTIONAL_BOOLEANS,
                AGES,
                AGES,
            ),
            max_size=2,
        )
    )
    readings = st.builds(
        PowerReading,
        st.floats(0, 20),
        st.sampled_from([Power.OFF, Power.OFF, Power.UNKNOWN, Power.ON]),
        st.just("read"),
    )
    power = draw(st.lists(readings, max_size=3))
    statement = draw(
        st.sampled_from(
            [None, OPERATOR_STATEMENT, OperatorStatement("pve02 is off", ""), OperatorStatement("yes", "x")]
        )
    )
    return Evidence("pve02", vantages, kept, tuple(fencing), tuple(power), statement)


def reduced_variants(evidence: Evidence) -> list[Evidence]:
    """Return all variants of *evidence* that lack one piece of information."""
    fewer: list[Evidence] = []
    for name in ("vantages", "probes", "fencing", "power"):
        items = getattr(evidence, name)
        fewer += [replace(evidence, **{name: (*items[:index], *items[index + 1 :])}) for index in range(len(items))]
    for index, state in enumerate(evidence.fencing):
        for field in ("state", "mode", "disarmed", "seconds_without_quorum", "seconds_since_lrm_round"):
            uninformed = replace(state, **{field: None})
            fewer.append(
                replace(evidence, fencing=(*evidence.fencing[:index], uninformed, *evidence.fencing[index + 1 :]))
            )
    return [*fewer, replace(evidence, statement=None)]


def lacks_sign_of_life(reduced: Evidence, complete: Evidence) -> bool:
    """Check whether *reduced* lacks a sign of life that *complete* has.

    Dropping a sign of life can raise the level, so a separate test covers that case.
    """
    lost_probes = sum(probe.sign is ProbeSign.ALIVE for probe in complete.probes) - sum(
        probe.sign is ProbeSign.ALIVE for probe in reduced.probes
    )
    lost_readings = sum(reading.power is Power.ON for reading in complete.power) - sum(
        reading.power is Power.ON for reading in reduced.power
    )
    return lost_probes + lost_readings > 0


class TestEvidenceProperties:
    @pytest.mark.slow
    @given(
        evidences(),
        st.sampled_from(sorted(PROBE_PATHS)),
        st.sampled_from(list(ProbeMethod)),
        st.sampled_from(list(Level)),
    )
    def test_a_sign_of_life_always_gives_evidence_level_e0(
        self, evidence: Evidence, name: str, method: ProbeMethod, minimum: Level
    ) -> None:
        proof = evaluate_evidence(
            replace(evidence, probes=(*evidence.probes, make_probe_result(name, method, "anywhere", ProbeSign.ALIVE))),
            minimum,
        )
        assert (proof.level, proof.alive, proof.suffices) == (Level.E0, True, False)
        assert not any(finding.acceptable for finding in proof.findings)

    @pytest.mark.slow
    @given(evidences(), st.sampled_from(list(Level)))
    def test_less_information_never_raises_the_evidence_level(self, evidence: Evidence, minimum: Level) -> None:
        before = evaluate_evidence(evidence, minimum)
        for fewer in reduced_variants(evidence):
            if not lacks_sign_of_life(fewer, evidence):
                after = evaluate_evidence(fewer, minimum)
                assert after.level.rank <= before.level.rank
                assert before.suffices or not after.suffices

    @pytest.mark.slow
    @given(evidences())
    def test_dropping_an_answered_probe_does_not_make_its_vantage_point_count_for_level_e1(
        self, evidence: Evidence
    ) -> None:
        """A required path whose result was dropped counts as not probed, and not as unresponsive."""
        responses = {
            (probe.vantage, probe.way, probe.place) for probe in evidence.probes if probe.sign is ProbeSign.ALIVE
        }
        proof = evaluate_evidence(
            replace(evidence, probes=tuple(probe for probe in evidence.probes if probe.sign is not ProbeSign.ALIVE)),
            Level.E4,
        )
        counted = proof.rungs[0].why.split(" any probe from ")[1].split(" and ") if proof.rungs[0].holds else []
        assert not {name for name, _, _ in responses} & set(counted)

    @pytest.mark.slow
    @given(evidences(), st.sampled_from(list(Level)))
    def test_evidence_has_findings_exactly_when_it_is_insufficient(self, evidence: Evidence, minimum: Level) -> None:
        proof = evaluate_evidence(evidence, minimum)
        assert proof.suffices is (proof.findings == ())
        assert proof.level is not Level.E1 or not proof.suffices
