//! Dashboards in Grafana's JSON model.

use serde_json::{Value, json};

use super::panels::{Panel, Row, Shape, cluster, topic};
use crate::checks::checks;

/// Grafana's grid has this many columns.
const COLUMNS: usize = 24;

/// The dashboard of a cluster. Its last panel shows when the condition of each alert rule held.
#[must_use]
pub fn cluster_dashboard() -> Value {
    let mut grid = Grid::of(&cluster(), r#"job="$job""#);
    grid.row("Findings");
    let conditions = checks().filter_map(|check| {
        let expression = check.alert?.expression;
        let expression =
            format!(r#"count(({expression}) and on (job) up{{job="$job"}}) or vector(0)"#);
        Some((expression, check.code))
    });
    let conditions = json!({
        "type": "state-timeline",
        "title": "Conditions of the alert rules",
        "description": "An alert fires when its condition has held for long enough. `highwater doctor` says what to do.",
        "datasource": datasource(),
        "targets": targets(conditions),
        "fieldConfig": { "defaults": alarm_colours(), "overrides": [] },
        "options": { "showValue": "never", "mergeValues": true, "legend": { "showLegend": false } },
    });
    grid.line(vec![conditions], 20);
    dashboard("cluster", grid.panels, None)
}

/// The dashboard of one topic.
#[must_use]
pub fn topic_dashboard() -> Value {
    let grid = Grid::of(&topic(), r#"job="$job",topic="$topic""#);
    let query = r#"label_values(highwater_partition_log_end{job="$job"}, topic)"#;
    let further = variable("topic", "Topic", query);
    dashboard("topic", grid.panels, Some(further))
}

fn dashboard(name: &str, panels: Vec<Value>, further: Option<Value>) -> Value {
    let source = json!({ "name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus" });
    let job = variable("job", "Cluster", "label_values(highwater_build_info, job)");
    let variables: Vec<Value> = [source, job].into_iter().chain(further).collect();
    json!({
        "uid": format!("highwater-{name}"),
        "title": format!("Highwater {name}"),
        "tags": ["highwater"],
        "schemaVersion": 39,
        "editable": true,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": { "from": "now-1h", "to": "now" },
        "links": [{ "type": "dashboards", "title": "Highwater", "tags": ["highwater"], "includeVars": true, "keepTime": true }],
        "templating": { "list": variables },
        "panels": Value::Array(panels),
    })
}

fn datasource() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn variable(name: &str, label: &str, query: &str) -> Value {
    json!({
        "name": name,
        "label": label,
        "type": "query",
        "datasource": datasource(),
        "query": query,
        "definition": query,
        // When the time range changes.
        "refresh": 2,
        "sort": 1,
    })
}

fn targets<'a>(queries: impl Iterator<Item = (String, &'a str)>) -> Vec<Value> {
    let targets = queries.zip(1..).map(|((expression, legend), number)| {
        json!({ "refId": format!("Q{number}"), "datasource": datasource(), "expr": expression, "legendFormat": legend })
    });
    targets.collect()
}

/// Green for 0, red above.
fn alarm_colours() -> Value {
    let steps = json!([{ "color": "green", "value": null }, { "color": "red", "value": 1 }]);
    json!({ "color": { "mode": "thresholds" }, "thresholds": { "mode": "absolute", "steps": steps } })
}

/// Panels with their positions.
#[derive(Default)]
struct Grid {
    panels: Vec<Value>,
    top: usize,
}

impl Grid {
    /// `selector` replaces `@` in the expressions.
    fn of(rows: &[Row], selector: &str) -> Self {
        let mut grid = Self::default();
        for (title, panels) in rows {
            grid.row(title);
            let has_graphs = panels.iter().any(|panel| panel.shape == Shape::Graph);
            let (across, height) = if has_graphs { (3, 8) } else { (6, 4) };
            for line in panels.chunks(across) {
                let line = line.iter().map(|one| panel(one, selector)).collect();
                grid.line(line, height);
            }
        }
        grid
    }

    fn row(&mut self, title: &str) {
        let row = json!({ "type": "row", "title": title, "collapsed": false, "panels": [] });
        self.line(vec![row], 1);
    }

    fn line(&mut self, panels: Vec<Value>, height: usize) {
        let width = COLUMNS / panels.len();
        for (place, mut panel) in panels.into_iter().enumerate() {
            panel["id"] = json!(self.panels.len() + 1);
            panel["gridPos"] =
                json!({ "x": place * width, "y": self.top, "w": width, "h": height });
            self.panels.push(panel);
        }
        self.top += height;
    }
}

fn panel(panel: &Panel, selector: &str) -> Value {
    let queries = panel.queries.iter().map(|(expression, legend)| {
        let expression = expression.replace('@', selector);
        (expression.replace("[]", "[$__rate_interval]"), *legend)
    });
    let last = json!({ "reduceOptions": { "calcs": ["lastNotNull"] }, "graphMode": "none" });
    let plain = json!({ "color": { "mode": "fixed", "fixedColor": "text" } });
    let (kind, mut defaults, options) = match panel.shape {
        Shape::Graph => (
            "timeseries",
            json!({ "min": 0, "color": { "mode": "palette-classic" }, "custom": { "fillOpacity": 10, "showPoints": "never" } }),
            json!({ "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom" }, "tooltip": { "mode": "multi", "sort": "desc" } }),
        ),
        Shape::Number => ("stat", plain, last),
        Shape::Alarm => ("stat", alarm_colours(), last),
    };
    defaults["unit"] = json!(panel.unit);
    json!({
        "type": kind,
        "title": panel.title,
        "datasource": datasource(),
        "targets": targets(queries),
        "fieldConfig": { "defaults": defaults, "overrides": [] },
        "options": options,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn dashboard_panels_do_not_overlap_and_use_the_job_and_datasource_variables() {
        for dashboard in [cluster_dashboard(), topic_dashboard()] {
            let mut cells = BTreeSet::new();
            for panel in dashboard["panels"].as_array().unwrap() {
                let [x, y, w, h] =
                    ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().unwrap());
                assert!(x + w <= 24, "{panel}");
                for cell in (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y))) {
                    assert!(cells.insert(cell), "{panel}");
                }
                for target in panel["targets"].as_array().into_iter().flatten() {
                    let expression = target["expr"].as_str().unwrap();
                    assert!(expression.contains("$job"), "{target}");
                    assert_eq!(target["datasource"]["uid"], "${datasource}");
                }
            }
        }
    }
}
