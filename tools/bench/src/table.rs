//! Tables that are declared column by column, each heading beside its value.

use std::fmt;

use highwater_terminal::output::{Column, Rows};

/// A table with one row for each item.
pub(crate) struct Table<'a, T> {
    items: &'a [T],
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl<'a, T> Table<'a, T> {
    /// A table without columns.
    pub(crate) fn of(items: &'a [T]) -> Self {
        Self {
            items,
            columns: Vec::new(),
            rows: vec![Vec::new(); items.len()],
        }
    }

    /// Adds a column of words.
    pub(crate) fn text(self, heading: &'static str, cell: fn(&T) -> String) -> Self {
        self.column(Column::Text(heading), &cell)
    }

    /// Adds a column that is aligned on the right.
    pub(crate) fn number(self, heading: &'static str, cell: fn(&T) -> String) -> Self {
        self.column(Column::Number(heading), &cell)
    }

    /// Adds a column of figures with so many digits after the point.
    pub(crate) fn figure(
        self,
        heading: &'static str,
        digits: usize,
        of: impl Fn(&T) -> f64,
    ) -> Self {
        self.column(Column::Number(heading), &|item| {
            format!("{:.digits$}", of(item))
        })
    }

    fn column(mut self, column: Column, cell: &dyn Fn(&T) -> String) -> Self {
        self.columns.push(column);
        for (row, item) in self.rows.iter_mut().zip(self.items) {
            row.push(cell(item));
        }
        self
    }
}

impl<T> fmt::Display for Table<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Rows::new(&self.columns);
        for row in &self.rows {
            rows.push(row.iter().cloned());
        }
        write!(f, "{rows}")
    }
}
