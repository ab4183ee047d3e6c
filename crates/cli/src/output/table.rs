//! Borderless tables. Cells are escaped (see [`super::text`]), so a row is always one line.

use comfy_table::{CellAlignment, ColumnConstraint, Width, presets};

use super::text::{escape_control_chars, truncate};

const COLUMN_GAP: u16 = 2;
/// Longer cells are cut, because the renderer counts widths in 16 bits.
const CELL_CHARS_MAX: usize = 16_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Column {
    title: &'static str,
    alignment: CellAlignment,
}

/// A left-aligned column, for text.
pub(crate) const fn left(title: &'static str) -> Column {
    let alignment = CellAlignment::Left;
    Column { title, alignment }
}

/// A right-aligned column, for numbers.
pub(crate) const fn right(title: &'static str) -> Column {
    let alignment = CellAlignment::Right;
    Column { title, alignment }
}

/// A table that can be printed in chunks.
#[derive(Debug)]
pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
    /// Column widths of the first chunk, which are the minimum for later ones. `None` before the first.
    widths: Option<Vec<u16>>,
}

impl Table {
    pub(crate) fn new(columns: &[Column]) -> Self {
        Self {
            columns: columns.to_vec(),
            rows: Vec::new(),
            widths: None,
        }
    }

    /// Missing cells are empty.
    pub(crate) fn add_row(&mut self, cells: Vec<String>) {
        let escaped = cells
            .iter()
            .map(|cell| truncate(&escape_control_chars(cell), CELL_CHARS_MAX));
        self.rows.push(escaped.collect());
    }

    /// The number of rows added since the last [`Self::take_text`].
    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Renders and removes the rows. The first chunk starts with the headings.
    pub(crate) fn take_text(&mut self) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        if self.widths.is_none() {
            table.set_header(self.columns.iter().map(|column| column.title));
        }
        table.add_rows(std::mem::take(&mut self.rows));
        let widths = self
            .widths
            .get_or_insert_with(|| table.column_max_content_widths());
        for ((rendered, column), width) in table.column_iter_mut().zip(&self.columns).zip(widths) {
            rendered.set_padding((0, COLUMN_GAP));
            rendered.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(*width + COLUMN_GAP)));
            rendered.set_cell_alignment(column.alignment);
        }
        table
            .lines()
            .map(|line| format!("{}\n", line.trim_end()))
            .collect()
    }
}

pub(crate) fn key_value_table(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0) + usize::from(COLUMN_GAP);
    let line = |(name, value): &(&str, String)| format!("{name:<width$}{}", escape_control_chars(value));
    pairs
        .iter()
        .map(|pair| format!("{}\n", line(pair).trim_end()))
        .collect()
}

pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(cells: &[&str]) -> Vec<String> {
        cells.iter().map(|cell| (*cell).to_owned()).collect()
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&[left("NAME"), right("ID"), left("WHAT")]);
        table.add_row(cells(&["bücher", "7", ""]));
        table.add_row(cells(&["b", "1234", "two\nlines \u{1b}[2J"]));
        assert_eq!(
            table.take_text(),
            "NAME      ID  WHAT\n\
             bücher     7\n\
             b       1234  two\\nlines \\u{1b}[2J\n"
        );
        table.add_row(cells(&["a longer one", "1", "x"]));
        table.add_row(cells(&["本"]));
        table.add_row(cells(&["本本", "2"]));
        assert_eq!(
            table.take_text(),
            "a longer one     1  x\n本\n本本             2\n",
            "later chunks keep at least the widths of the first"
        );
    }

    #[test]
    fn an_empty_table_has_headings() {
        assert_eq!(Table::new(&[left("NAME"), right("ID")]).take_text(), "NAME  ID\n");
    }

    #[test]
    fn pairs_are_aligned() {
        let text = key_value_table(&[
            ("id", "7".to_owned()),
            ("description", "a\rb".to_owned()),
            ("none", String::new()),
        ]);
        assert_eq!(text, "id           7\ndescription  a\\rb\nnone\n");
        assert_eq!(key_value_table(&[]), "");
    }
}
