//! The contents of the dashboards. In an expression, `@` stands for the labels that the variables select, and `[]` for
//! Grafana's interval of rates.

mod cluster;
mod topic;

pub(super) use self::cluster::CLUSTER;
pub(super) use self::topic::TOPIC;

/// A group of panels.
pub(super) struct Row {
    pub(super) title: &'static str,
    pub(super) panels: &'static [Panel],
}

/// The way in which a panel shows its values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Lines over time.
    Graph,
    /// The last value.
    Number,
    /// The last value, in red unless it is 0.
    Alarm,
}

/// Expressions with their legends.
type Queries = &'static [(&'static str, &'static str)];

pub(super) struct Panel {
    pub(super) shape: Shape,
    pub(super) title: &'static str,
    /// Grafana's name of the unit.
    pub(super) unit: &'static str,
    pub(super) queries: Queries,
}

const fn panel(shape: Shape, title: &'static str, unit: &'static str, queries: Queries) -> Panel {
    Panel {
        shape,
        title,
        unit,
        queries,
    }
}
