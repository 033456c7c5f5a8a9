//! The constraints of a flattened schema that no keyword of 2020-12 expresses.

use std::sync::Arc;

use jsonschema::{Keyword, ValidationError};

use super::budget;
use super::metered::{Metered, Node};
use super::patterns::Pattern;
use super::tree::Tree;

/// `pattern`, charged to the budget before it runs.
pub(super) struct MeteredPattern {
    pub(super) pattern: Arc<Pattern>,
}

impl MeteredPattern {
    pub(super) const NAME: &str = "meteredPattern";
}

impl<'i> Keyword<'i, Metered> for MeteredPattern {
    fn validate(&self, node: Node<'i>) -> Result<(), ValidationError<'i>> {
        if self.is_valid(node) {
            return Ok(());
        }
        let text = node.look().as_str().unwrap_or_default();
        Err(ValidationError::custom(format!(
            "\"{text:.60}\" does not match the pattern {:.200}",
            self.pattern.text
        )))
    }

    fn is_valid(&self, node: Node<'i>) -> bool {
        self.pattern.accepts(node)
    }
}

/// In draft 4, `1.0` is not an integer.
pub(super) struct WrittenAsInteger;

impl WrittenAsInteger {
    pub(super) const NAME: &str = "writtenAsInteger";
}

impl<'i> Keyword<'i, Metered> for WrittenAsInteger {
    fn validate(&self, node: Node<'i>) -> Result<(), ValidationError<'i>> {
        if self.is_valid(node) {
            return Ok(());
        }
        Err(ValidationError::custom(
            "in draft 4, an integer has neither a point nor an exponent",
        ))
    }

    fn is_valid(&self, node: Node<'i>) -> bool {
        match node.look() {
            Tree::Number(number) => !number.is_f64(),
            Tree::Wide(wide) => {
                budget::scan(wide.literal.len());
                !wide.literal.contains(['.', 'e', 'E'])
            }
            _ => true,
        }
    }
}
