"""Combine a translation that has only prose with the commands, checks and parameters of its original runbook.

A translated step or check names its original in a comment, so that reordering the original cannot put a text next to
the wrong command. Text without a translation stays in English, so that an outdated translation still runs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from pvefleet.features.runbooks.checks import CHECK
from pvefleet.features.runbooks.runbook import (
    DEFAULT_STEP_TIMEOUT,
    Parameter,
    ParameterKind,
    Piece,
    Runbook,
    RunbookError,
    WrittenStep,
)
from pvefleet.features.runbooks.step_parts import TEXT_BLOCK_INDENT

_ORIGINAL = re.compile(r"<!-- ?en ?:(.+)-->$")
_CONDITIONS = ("when", "premise", "before", "after")
_PAUSING_ITEMS = ("ask", "human")
_TEXT_ITEMS = (*_PAUSING_ITEMS, "expect", "otherwise")


def apply_translation(original: Runbook, translation: Runbook) -> Runbook:
    """Return *original* with the prose of *translation*. Raise RunbookError if the translation has more than prose."""
    for line in _lines_with_behavior(translation):
        raise RunbookError(
            translation.file,
            line,
            "a translation has only prose; its commands, checks and settings come from the English runbook",
            hint=f"make this change in {original.file}"
            if original.own
            else f"copy {original.file} next to this file as {translation.name}.md, and change the copy",
        )
    return _Translator(original, translation).runbook()


def _lines_with_behavior(translation: Runbook) -> Iterator[int]:
    """Yield the line of everything that only an original may define. Line 1 stands for the front matter."""
    if translation.fits or translation.unless or translation.causes or translation.rebuilds:
        yield 1
    pieces = [translation.clusters, translation.then, translation.lab, *dict(translation.values).values()]
    for parameter in translation.parameters:
        pieces += [parameter.default, parameter.rehearse]
        if parameter.codes or parameter.kind is not ParameterKind.TEXT:
            yield 1
    for step in translation.steps:
        pieces += [step.each, step.pvefleet, step.native, step.lab]
        pieces += [piece for piece in step.conditions if CHECK.match(piece.text)]
        if step.within != DEFAULT_STEP_TIMEOUT:
            yield step.title.line
    yield from (piece.line for piece in pieces if piece)


@dataclass
class _Translator:
    """Translates one runbook, and collects the places where the two files do not match."""

    original: Runbook
    translation: Runbook
    gaps: list[str] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)

    def runbook(self) -> Runbook:
        original, translation = self.original, self.translation
        translated = replace(
            original,
            name=translation.name,
            language=translation.language,
            translation_file=translation.file,
            own=original.own or translation.own,
            when=translation.when,
            touches=translation.touches,
            takes=translation.takes,
            prerequisites=self._prerequisites(),
            parameters=tuple(self._parameters()),
            title=self._located(translation.title),
            intro=self._prose(original.intro, translation.intro),
            steps=tuple(self._steps()),
        )
        ignored = (*original.ignored, *translation.ignored, *self.ignored)
        return replace(translated, translation_gaps=tuple(self.gaps), ignored=ignored)

    def _prerequisites(self) -> tuple[Piece, ...]:
        original, translated = self.original.prerequisites, self.translation.prerequisites
        if len(translated) < len(original):
            self._report_missing("a prerequisite", original[0].line)
            return original
        return tuple(map(self._located, translated))

    def _parameters(self) -> Iterator[Parameter]:
        descriptions = {parameter.name: parameter.about for parameter in self.translation.parameters}
        for parameter in self.original.parameters:
            if parameter.name not in descriptions:
                self._report_missing(f"parameter {parameter.name}", 1)
            yield replace(parameter, about=descriptions.pop(parameter.name, parameter.about))
        self.gaps += [self._unused(f"parameter {name}", 1) for name in descriptions]

    def _steps(self) -> Iterator[WrittenStep]:
        steps, by_line = self.original.steps, {step.title.line: step for step in self.translation.steps}
        titles = self._match("step", [step.title for step in steps], [step.title for step in by_line.values()])
        for step in steps:
            title = titles.get(step.title.line)
            yield replace(self._step(step, by_line[title.line]), title=title) if title else step

    def _step(self, step: WrittenStep, translated: WrittenStep) -> WrittenStep:
        fields: dict[str, Any] = {"prose": self._prose(step.prose, translated.prose)}
        for key in _CONDITIONS:
            fields[key] = self._conditions(getattr(step, key), getattr(translated, key))
        for key in _TEXT_ITEMS:
            item, translated_item = getattr(step, key), getattr(translated, key)
            if translated_item and not item and key in _PAUSING_ITEMS:
                self.ignored.append(self._unused(f"{key} item in this step", translated_item.line))
            elif translated_item:
                fields[key] = self._located(translated_item)
            elif item:
                self._report_missing(f"the {key} item", item.line)
        return replace(step, **fields)

    def _conditions(self, conditions: Sequence[Piece], translated: Sequence[Piece]) -> tuple[Piece, ...]:
        checks = [Piece(check["words"], piece.line) for piece in conditions if (check := CHECK.fullmatch(piece.text))]
        descriptions = self._match("check", checks, translated)
        return tuple(replace(piece, description=descriptions.get(piece.line)) for piece in conditions)

    def _prose(self, original: Sequence[Piece], translated: Sequence[Piece]) -> tuple[Piece, ...]:
        """Return the translated paragraphs. The original's text blocks keep their place, unless they are translated."""
        blocks = {at: piece for at, piece in enumerate(original) if piece.text.startswith(TEXT_BLOCK_INDENT)}
        paragraphs = [piece for piece in translated if not piece.text.startswith(TEXT_BLOCK_INDENT)]
        if len(paragraphs) < len(original) - len(blocks):
            self._report_missing("a paragraph of the text", original[0].line)
            return tuple(original)
        prose = list(map(self._located, translated))
        if len(paragraphs) == len(translated):
            for at, piece in blocks.items():
                prose.insert(at, piece)
        return tuple(prose)

    def _match(self, noun: str, originals: Sequence[Piece], translated: Sequence[Piece]) -> dict[int, Piece]:
        """Return the translated texts by the line of their original. Equal originals are matched in order."""
        remaining, matches = list(originals), {}
        for piece in translated:
            text = " ".join(piece.text.split())
            comment = _ORIGINAL.search(text)
            if comment is None or not comment.start():
                raise RunbookError(
                    self.translation.file,
                    piece.line,
                    f"a translated {noun} must name its original on the same line: TEXT <!-- en: ENGLISH TEXT -->",
                    hint=f"a new {noun} belongs in {self.translation.name}.md, next to this file",
                )
            if original := next((other for other in remaining if other.text.split() == comment[1].split()), None):
                remaining.remove(original)
                matches[original.line] = self._located(Piece(text[: comment.start()].rstrip(), piece.line))
            else:
                self.gaps.append(self._unused(f'{noun} "{comment[1].strip()}"', piece.line))
        for piece in remaining:
            self._report_missing(f'{noun} "{piece.text}"', piece.line)
        return matches

    def _located(self, piece: Piece) -> Piece:
        return replace(piece, file=self.translation.file)

    def _report_missing(self, what: str, line: int) -> None:
        self.gaps.append(f"{self.original.file}: line {line}: {what} is not translated in {self.translation.file}")

    def _unused(self, what: str, line: int) -> str:
        return f"{self.translation.file}: line {line}: this text is not used: {self.original.file} has no {what}"
