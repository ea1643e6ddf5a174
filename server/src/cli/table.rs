//! Text tables, framed like those of etcdctl or in Markdown.

use comfy_table::presets::ASCII_FULL_CONDENSED;
use comfy_table::{
    CellAlignment, ColumnConstraint, ContentLineStyle, LineStyle, TableStyle, Width,
};

/// The minimum width of a column, which Markdown needs for its rule.
const WIDTH_MIN: u16 = 3;

/// The alignment of a column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Align {
    /// Aligned to the left.
    Left,
    /// Aligned to the right, for numbers.
    Right,
}

/// A header, and rows with one cell per column.
pub struct Table {
    header: Vec<(String, Align)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table without rows.
    pub fn new<'a>(header: impl IntoIterator<Item = (&'a str, Align)>) -> Self {
        let header = header.into_iter().map(|(title, align)| (title.to_owned(), align));
        Self { header: header.collect(), rows: Vec::new() }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells: Vec<String> =
            cells.into_iter().map(|cell| super::printable::name(&cell)).collect();
        assert_eq!(cells.len(), self.header.len(), "one cell per column");
        self.rows.push(cells);
    }

    /// Removes the columns in which every cell is empty.
    pub(super) fn without_empty_columns(mut self) -> Self {
        for at in (0..self.header.len()).rev() {
            if !self.rows.is_empty() && self.rows.iter().all(|row| row[at].is_empty()) {
                self.header.remove(at);
                self.rows.iter_mut().for_each(|row| drop(row.remove(at)));
            }
        }
        self
    }

    /// Returns the table in a frame of `+`, `-` and `|`.
    pub fn boxed(&self) -> String {
        let rule = LineStyle::new('+', '-', '+', '+');
        let style = match self.rows.is_empty() {
            true => ASCII_FULL_CONDENSED.header_separator(LineStyle::none()),
            false => ASCII_FULL_CONDENSED.header_separator(rule),
        };
        format!("{}\n", self.layout(&self.rows).load_style(style))
    }

    /// Returns the table in Markdown.
    pub fn markdown(&self) -> String {
        // The presets cannot mark the alignment, so the rule is a row.
        let widths = self.layout(&self.rows).column_max_content_widths();
        let rule = self.header.iter().zip(widths).map(|((_, align), width)| {
            let end = if *align == Align::Right { ':' } else { '-' };
            format!("{end:->0$}", width.max(WIDTH_MIN).into())
        });
        let lines = ContentLineStyle::new('|', '|', '|');
        let style = TableStyle::new().header_lines(lines).content_lines(lines);
        format!(
            "{}\n",
            self.layout(&[&[rule.collect()], &self.rows[..]].concat()).load_style(style)
        )
    }

    fn layout(&self, rows: &[Vec<String>]) -> comfy_table::Table {
        let mut table = comfy_table::Table::new();
        table.set_header(self.header.iter().map(|(title, _)| title)).add_rows(rows);
        for (column, (_, align)) in table.column_iter_mut().zip(&self.header) {
            let width = Width::Fixed(WIDTH_MIN + column.padding_width());
            column.set_constraint(ColumnConstraint::LowerBoundary(width));
            if *align == Align::Right {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new([("NAME", Align::Left), ("N", Align::Right)]);
        table.row(["a".to_owned(), "1000".to_owned()]);
        table.row(["longer".to_owned(), "7".to_owned()]);
        assert_eq!(
            table.boxed(),
            "+--------+------+\n\
             | NAME   |    N |\n\
             +--------+------+\n\
             | a      | 1000 |\n\
             | longer |    7 |\n\
             +--------+------+\n"
        );
        assert_eq!(
            table.markdown(),
            "| NAME   |    N |\n\
             | ------ | ---: |\n\
             | a      | 1000 |\n\
             | longer |    7 |\n"
        );
    }
}
