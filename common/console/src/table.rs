//! Text tables. Every function returns complete lines, each with its newline. Cells are never
//! truncated or wrapped.

use comfy_table::{CellAlignment, ColumnConstraint, LineStyle, Table, TableStyle, Width, presets};

/// A table with ASCII borders, as `etcdutl --write-out=table` prints it.
pub fn bordered<R: AsRef<[String]>>(header: &[&str], rows: &[R]) -> String {
    let style = presets::ASCII_FULL_CONDENSED.header_separator(LineStyle::new('+', '-', '+', '+'));
    let mut table = Table::new();
    table.load_style(style).set_header(header).add_rows(rows.iter().map(AsRef::as_ref));
    format!("{table}\n")
}

/// Columns as wide as their widest cell, one space apart, without trailing spaces.
pub fn aligned<R: AsRef<[String]>>(rows: &[R]) -> String {
    let mut table = Table::new();
    table.load_style(TableStyle::new()).add_rows(rows.iter().map(AsRef::as_ref));
    for column in table.column_iter_mut() {
        column.set_padding((0, 1));
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// One line for each key and value, with the values aligned two spaces after the longest key.
pub fn key_values(rows: &[[String; 2]]) -> String {
    let width = rows.iter().map(|[key, _]| key.chars().count()).max().unwrap_or(0);
    let columns = [Column::left(u16::try_from(width).unwrap_or(u16::MAX)).gap(2)];
    rows.iter().map(|[key, value]| row(&columns, &[key, value])).collect()
}

/// A column of a fixed-width table; see [`row`].
#[derive(Debug, Clone, Copy)]
pub struct Column {
    width: u16,
    alignment: CellAlignment,
    gap: u16,
}

impl Column {
    /// A left-aligned column of at least `width` characters.
    pub const fn left(width: u16) -> Self {
        Self { width, alignment: CellAlignment::Left, gap: 1 }
    }

    /// A right-aligned column of at least `width` characters.
    pub const fn right(width: u16) -> Self {
        Self { width, alignment: CellAlignment::Right, gap: 1 }
    }

    /// Sets the number of spaces before the next cell. The default is one.
    pub const fn gap(self, gap: u16) -> Self {
        Self { gap, ..self }
    }
}

/// One line of a fixed-width table, as [`cells`] lays it out.
pub fn row(columns: &[Column], values: &[&dyn std::fmt::Display]) -> String {
    cells(columns, values) + "\n"
}

/// Lays values out in fixed-width columns, without a newline. A value that is too wide shifts the rest
/// of its own line only. Values after the last column are appended without padding.
pub fn cells(columns: &[Column], values: &[&dyn std::fmt::Display]) -> String {
    let (padded, rest) = values.split_at(columns.len().min(values.len()));
    let mut table = Table::new();
    table.load_style(TableStyle::new()).add_row(padded.iter().map(ToString::to_string));
    for (index, (target, column)) in table.column_iter_mut().zip(columns).enumerate() {
        let gap = if index + 1 == values.len() { 0 } else { column.gap };
        let width = Width::Fixed(column.width.saturating_add(gap));
        target.set_padding((0, gap)).set_constraint(ColumnConstraint::LowerBoundary(width));
        target.set_cell_alignment(column.alignment);
    }
    let rest: Vec<String> = rest.iter().map(ToString::to_string).collect();
    format!("{table}{}", rest.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings<const N: usize>(cells: [&str; N]) -> [String; N] {
        cells.map(str::to_owned)
    }

    #[test]
    fn bordered_matches_etcdutl() {
        let table = bordered(&["HASH", "N"], &[strings(["1", "234"]), strings(["", "5"])]);
        let lines =
            ["+------+-----+", "| HASH | N   |", "+------+-----+", "| 1    | 234 |", "|      | 5   |"];
        assert_eq!(table, format!("{}\n+------+-----+\n", lines.join("\n")));
    }

    #[test]
    fn aligned_has_no_trailing_spaces() {
        assert_eq!(
            aligned(&[strings(["Name", "Size"]), strings(["a b c d", "5"])]),
            "Name    Size\na b c d 5\n"
        );
    }

    #[test]
    fn key_values_align_the_values() {
        assert_eq!(key_values(&[strings(["a", "1"]), strings(["long", ""])]), "a     1\nlong  \n");
    }

    #[test]
    fn fixed_columns_match_format_padding() {
        let columns = [Column::left(6), Column::right(4).gap(2)];
        for (a, b, c) in [("x", "1", "rest"), ("", "", ""), ("much too wide", "123456", "a b")] {
            assert_eq!(row(&columns, &[&a, &b, &c]), format!("{a:<6} {b:>4}  {c}\n"));
            assert_eq!(cells(&columns, &[&a, &b]), format!("{a:<6} {b:>4}"));
        }
    }
}
