"""A recording that is not masked yet. It exists only in memory, so a killed process leaves nothing behind."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from pvefleet.facts.cluster import RawFacts
from pvefleet.facts.replay import recording
from pvefleet.facts.section import Section
from pvefleet.facts.sources import Answers


@dataclass(slots=True)
class MemoryRecording:
    """Takes the place of the directory of ``--record``.

    Attributes:
        poll: None until the nodes have been polled.
        added_sources: the names of the outputs that a command has read after the poll. Their content is not kept.
    """

    poll: RawFacts | None = None
    added_sources: set[str] = field(default_factory=set)

    def add_advice_sections(self, sections: Collection[Section], answers: Mapping[str, Answers]) -> None:
        """Add the *answers* of a further round trip, by node, to the poll."""
        assert self.poll is not None
        for node, more in answers.items():
            self.poll = self.poll.with_answers(node, more.by_name)
        added = frozenset(sections) - self.poll.sections
        self.poll = replace(
            self.poll,
            sections=self.poll.sections | added,
            advice_sections=(self.poll.advice_sections or frozenset()) | added,
        )

    def as_folder(self) -> zipfile.Path | None:
        """Return the files that ``--record`` would have written, or None if there was no poll."""
        if self.poll is None:
            return None
        archive = zipfile.ZipFile(io.BytesIO(recording.as_zip(self.poll, rpo_seconds=None)))
        archive.filename = "recording"  # A path in an archive without a name cannot be printed.
        return zipfile.Path(archive)
