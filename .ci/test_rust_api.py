"""The comparison of APIs, on the JSON that the installed rustdoc writes."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from rust_api import Api, faults, read_api

RELEASED = """
mod inner { pub enum Closed { One { a: u8 }, } }
pub use inner::*;
#[non_exhaustive] pub enum Open { First, }
#[derive(Clone)] pub struct Plain { pub size: u16, }
pub struct Handle(i8);
impl Handle { pub const fn get(&self, _: Option<u32>) {} }
pub trait Port { fn send(); }
"""


def api_of(source: str) -> Api:
    with tempfile.TemporaryDirectory() as folder:
        command = ["rustdoc", "-", "--edition=2024", "--crate-name=x", "-Zunstable-options", "--output-format=json", "-o", folder]
        subprocess.run(command, input=source, text=True, check=True, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})
        return read_api([Path(folder, "x.json")])


class Comparison(unittest.TestCase):
    def test_each_kind_of_break_and_a_new_exhaustive_type_are_named(self) -> None:
        released = api_of(RELEASED)
        for old, new, path in [
            ("}, }", "}, Two }", "Closed"),
            ("a: u8", "a: u8, b: u8", "Closed::One"),
            ("First", "Renamed", "Open::First"),
            ("u16,", "u16, hidden: u8", "Plain"),
            ("u16", "u64", "Plain"),
            ("#[derive(Clone)]", "", "Plain"),
            ("i8", "std::rc::Rc<i8>", "Handle"),
            ("u32", "u64", "Handle::get"),
            ("const ", "", "Handle::get"),
            ("send();", "send(); fn close();", "Port"),
            ("pub trait", "pub enum New { One } pub trait", "New"),
            ("pub trait", "pub struct New { pub a: u8 } pub trait", "New"),
            ("First,", "First, Second { a: u8 },", "Open::Second"),
        ]:
            with self.subTest(old=old, new=new):
                found = faults(released, api_of(RELEASED.replace(old, new)))
                self.assertEqual([fault.split()[0] for fault in found], [f"x::{path}"])

    def test_additions_and_second_paths_are_no_break(self) -> None:
        grown = RELEASED.replace("First,", "First, Second, Third(u8), #[non_exhaustive] Fourth { a: u8 }").replace("mod inner", "pub mod inner")
        grown += "#[non_exhaustive] pub struct New { pub a: u8 }"
        self.assertEqual(list(faults(api_of(RELEASED), api_of(grown))), [])
