//! The tutorial, from its first broker to the failover.
//!
//! A reader takes seconds from one block to the next. Where the tutorial relies on that, the test repeats the block that looks.

use super::Page;
use crate::output::Text as _;

pub(super) const PAGE: &str = "docs/start/TUTORIAL.md";

#[test]
fn the_tutorial_works_as_written() {
    let mut page = Page::open(PAGE);
    write_and_read(&mut page);
    read_in_a_group(&mut page);
    write_in_transactions(&mut page);
    grow(&mut page);
    fail_over(&mut page);
    page.step("rm -r");
}

/// The values in a column of a table, for each row that names a partition of `orders`.
fn column<'a>(table: &'a str, heading: &str) -> Vec<&'a str> {
    let position = |line: &str| line.split_whitespace().position(|word| word == heading);
    let Some(index) = table.lines().find_map(position) else {
        return Vec::new();
    };
    let rows = table.lines().filter(|line| line.contains("orders/"));
    rows.filter_map(|row| row.split_whitespace().nth(index))
        .collect()
}

fn write_and_read(page: &mut Page) {
    page.step("highwater broker").assert_has("healthy");
    page.step("topic create orders");
    page.step("consume orders");
}

fn read_in_a_group(page: &mut Page) {
    page.step("--group billing -e");
    let described = page.step("group describe");
    assert_eq!(column(&described, "LAG"), ["1", "0", "0"], "{described}");
    page.step("--group billing -e");

    page.step("first=$!");
    page.step_until("--members", |members| {
        let owned = column(members, "PARTITIONS");
        owned.len() == 2 && owned.iter().all(|one| one.starts_with("orders/"))
    });
    page.step("kill $first");
    page.step_until("cat second.txt", |_| true);
    page.step("kill $second");
}

fn write_in_transactions(page: &mut Page) {
    page.step("--transaction bank");
    page.step("--read-uncommitted");
    page.step("kill -9 $producer");
    page.step("consume payments");
    page.step("--transaction bank");
    page.step("consume payments");
}

fn grow(page: &mut Page) {
    page.step("--seed");
    page.step("cluster grow");
    page.step_until("partition list", |list| {
        let leaders = column(list, "LEADER");
        column(list, "CONDITION") == ["healthy"; 3]
            && ["1", "2", "3"].iter().all(|id| leaders.contains(id))
            && column(list, "ISR")
                .iter()
                .all(|isr| isr.split(',').count() == 3)
    });
}

fn fail_over(page: &mut Page) {
    page.step("kill -9 $broker1");
    page.step_until("partition list", |list| {
        column(list, "CONDITION") == ["at-min-isr"; 3]
            && column(list, "ISR").iter().all(|isr| !isr.contains('1'))
            && !column(list, "LEADER").contains(&"1")
    });
    page.step_until("consume orders -e", |_| true);
    page.step("--group billing -e");
    page.step("highwater broker").assert_has("healthy");
}
