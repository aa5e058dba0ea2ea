"""Print tables with thousands of rows, and choose the columns that fit the terminal.

With ``rich.table.Table``, ``guest.list`` takes 2.8 times as long for 5,000 guests, and twice as long with fixed widths.
On a narrow terminal, it also reduces a column to nothing without saying so, such as the error of a replication job.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.segment import Segment, Segments
from rich.style import Style
from rich.text import Text

from pvefleet.cli.views.console import max_table_width, record_hidden_columns, shows_all_columns

Cell = str | tuple[str, str]
"""A text, or a text and its style."""
_Styled = tuple[str, str]

_GAP = 2
_MIN_WIDTH = 8
"""A column is not shrunk below this width as long as other columns can still shrink."""
_MIN_FREE_TEXT_WIDTH = 16
"""The minimum width at which free text is still useful."""
_ELLIPSIS = "…"
_EMPTY_VALUES = frozenset({"", "-"})


@dataclass(frozen=True, slots=True)
class Column:
    """One column of a table.

    Make the column with a command's main information one that never shrinks: if it does not fit, its text wraps.

    Attributes:
        name: the heading. A table whose headings are all empty has no heading line.
        right: align the text to the right.
        shrink_order: if the table is too wide, the columns with the highest value shrink first. 0 means never.
        hide_if_cut: hide the column instead of truncating it, because a truncated number would be misleading.
        free_text: the column contains free text, which is truncated first and then hidden.
        below: print the text below its row instead of hiding it.
        keep_whole: wrap the other columns first, because the operator copies this column's values.
    """

    name: str
    right: bool = False
    shrink_order: int = 0
    hide_if_cut: bool = False
    free_text: bool = False
    below: bool = False
    keep_whole: bool = False

    @property
    def is_removable(self) -> bool:
        """Whether the column is removed from the table once it is too narrow to read."""
        return self.hide_if_cut or self.free_text or self.below


def print_rows(columns: Sequence[Column], rows: Sequence[Sequence[Cell]], console: Console) -> None:
    """Print one line per row within the available width, and record which columns were hidden.

    A column that may shrink is also omitted if it has no value in any row, unless all columns were requested.
    """
    empty_values = frozenset({""}) if shows_all_columns(console) else _EMPTY_VALUES
    visible = [
        index
        for index, column in enumerate(columns)
        if not column.shrink_order or not _empty(rows, index, empty_values)
    ]
    kept = [columns[index] for index in visible]
    texts = [[_styled(row[index]) for index in visible] for row in rows]
    heading = [(column.name, "title") for column in kept]
    natural = [max(cell_len(text) for text, _ in cells) for cells in zip(heading, *texts, strict=True)]
    space = max_table_width(console)
    widths = _fit(kept, natural, space)
    removed = [index for index, width in enumerate(widths) if not width]
    record_hidden_columns(console, [kept[index].name for index in removed if not kept[index].below])
    below = [index for index in removed if kept[index].below]
    folded = [
        index for index, column in enumerate(kept) if not column.shrink_order and 0 < widths[index] < natural[index]
    ]
    styles = {style: console.get_style(style) for row in (heading, *texts) for _, style in row if style}
    segments: list[Segment] = []
    if any(column.name for column in kept):
        segments += _line(heading, kept, widths, styles)
    for row in texts:
        for line in _wrap_row(row, folded, widths, console) if folded else [row]:
            segments += _line(line, kept, widths, styles)
        for text, style in (row[index] for index in below if row[index][0] not in _EMPTY_VALUES):
            indent = min(widths[0] + _GAP, space // 4)
            for part in _wrap(text, space - indent, console):
                segments += (Segment(" " * indent + part, styles.get(style)), Segment.line())
    console.print(Segments(segments), soft_wrap=shows_all_columns(console))


def _empty(rows: Sequence[Sequence[Cell]], index: int, empty_values: frozenset[str]) -> bool:
    return all((cell if isinstance(cell, str) else cell[0]) in empty_values for cell in (row[index] for row in rows))


def _styled(cell: Cell) -> _Styled:
    return (cell, "") if isinstance(cell, str) else cell


def _fit(columns: Sequence[Column], natural: Sequence[int], space: int) -> list[int]:
    """Shrink the columns one by one until they fit. Return their widths, with 0 for a removed column."""
    fitted = list(natural)
    spare = space + _GAP - sum(width + _GAP for width in natural)
    shrinkable = sorted(
        (index for index, column in enumerate(columns) if column.shrink_order),
        key=lambda index: -columns[index].shrink_order,
    )
    for floor in (_MIN_WIDTH, 1):
        for index in shrinkable:
            if spare >= 0:
                break
            less = min(-spare, max(0, fitted[index] - _min_width(columns[index], natural[index], floor)))
            fitted[index] -= less
            spare += less
            if spare < 0 and columns[index].is_removable and fitted[index]:
                spare += fitted[index] + _GAP
                fitted[index] = 0
    # Removing the last column may have freed more space than needed. Give that to the most important columns.
    for index in reversed(shrinkable):
        gap = 0 if fitted[index] else _GAP
        more = min(natural[index] - fitted[index], spare - gap)
        if more > 0 and fitted[index] + more >= _min_width(columns[index], natural[index], 1):
            fitted[index] += more
            spare -= more + gap
    wraps_first = [not (column.right or column.keep_whole) for column in columns]
    for _ in range(-spare):
        # Wrap the columns that never shrink, numbers and identifiers last.
        widest = max(range(len(fitted)), key=lambda index: (fitted[index] > 1, wraps_first[index], fitted[index]))
        fitted[widest] = max(1, fitted[widest] - 1)
    return fitted


def _min_width(column: Column, natural: int, floor: int) -> int:
    """Return the width below which a column is removed, or *floor* if the column is truncated instead."""
    if column.free_text:
        return min(natural, _MIN_FREE_TEXT_WIDTH)
    return natural if column.is_removable else floor


def _wrap(text: str, width: int, console: Console) -> list[str]:
    return [line.plain.rstrip() for line in Text(text).wrap(console, width)]


def _wrap_row(
    row: Sequence[_Styled], folded: Sequence[int], widths: Sequence[int], console: Console
) -> Iterator[Sequence[_Styled]]:
    """Split a row into as many lines as the wrapped columns in *folded* need."""
    cells = [
        [(part, style) for part in (_wrap(text, widths[index], console) if index in folded else [text])]
        for index, (text, style) in enumerate(row)
    ]
    return zip_longest(*cells, fillvalue=("", ""))


def _line(
    row: Sequence[_Styled], columns: Sequence[Column], widths: Sequence[int], styles: Mapping[str, Style]
) -> Iterator[Segment]:
    """Yield the cells of one line, without trailing spaces."""
    shown = [index for index, width in enumerate(widths) if width]
    while shown and not row[shown[-1]][0]:
        shown.pop()
    for index in shown:
        (text, style), width, is_last = row[index], widths[index], index == shown[-1]
        spare = width - cell_len(text)
        if spare < 0:
            text = set_cell_size(text, width - 1) + _ELLIPSIS
        elif columns[index].right:
            text = " " * spare + text
        elif not is_last:
            text += " " * spare
        yield Segment(text, styles.get(style))
        if not is_last:
            yield Segment(" " * _GAP)
    yield Segment.line()
