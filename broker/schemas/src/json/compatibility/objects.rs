//! The properties of objects: their values, their names, and which of them must be present.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Facts;
use super::graph::{NodeId, Rule, Subschema};
use super::kinds::Kinds;
use super::problem::{Attempts, Problem, Proof, Remedy};
use super::prover::Prover;

#[derive(Debug, PartialEq)]
pub(super) struct Properties {
    /// `properties`.
    pub(super) named: BTreeMap<String, NodeId>,
    /// `patternProperties`. Every pattern that matches applies, also to a named property.
    pub(super) patterned: BTreeMap<String, NodeId>,
    /// `additionalProperties`, for those that are neither named nor matched.
    pub(super) rest: Option<NodeId>,
}

/// An object that has the property `trigger` must be valid under `schema`. A list of names is a schema that requires them.
#[derive(Debug, PartialEq)]
pub(super) struct Dependency {
    pub(super) trigger: String,
    pub(super) schema: NodeId,
}

/// The schemas that apply to a property with a known name.
#[derive(Default)]
pub(super) struct Applicable<'a> {
    pub(super) certain: Vec<Subschema<'a>>,
    /// Whether others may apply too, since a pattern could not be run.
    pub(super) is_incomplete: bool,
}

impl<'a> Facts<'a> {
    fn properties(&self) -> impl Iterator<Item = (Subschema<'a>, &'a Properties)> {
        self.rules().filter_map(|(owner, rule)| match rule {
            Rule::Properties(properties) => Some((owner, properties)),
            _ => None,
        })
    }

    /// The names that `properties` declares.
    fn named(&self) -> impl Iterator<Item = &'a String> {
        self.properties()
            .flat_map(|(_, properties)| properties.named.keys())
    }

    pub(super) fn required(&self) -> impl Iterator<Item = &'a BTreeSet<String>> {
        self.rules().filter_map(|(_, rule)| match rule {
            Rule::Required(names) => Some(names),
            _ => None,
        })
    }
}

impl<'a> Prover<'a> {
    pub(super) fn applicable(
        &mut self,
        owner: Subschema<'a>,
        properties: &'a Properties,
        name: &str,
    ) -> Proof<Applicable<'a>> {
        self.spend_on_bytes(name.len())?;
        let mut found = Applicable::default();
        found
            .certain
            .extend(properties.named.get(name).map(|id| owner.child(*id)));
        for (pattern, id) in &properties.patterned {
            match self.is_match(pattern, name)? {
                Some(true) => found.certain.push(owner.child(*id)),
                Some(false) => {}
                None => found.is_incomplete = true,
            }
        }
        if found.certain.is_empty() && !found.is_incomplete {
            found
                .certain
                .extend(properties.rest.map(|id| owner.child(id)));
        }
        Ok(found)
    }

    /// The schemas under which the property `name` is sure to be valid, if it is present.
    pub(super) fn promised_for(
        &mut self,
        facts: &Facts<'a>,
        name: &str,
    ) -> Proof<Vec<Subschema<'a>>> {
        self.spend(1 + facts.cost())?;
        let mut schemas = Vec::new();
        for (owner, properties) in facts.properties() {
            schemas.extend(self.applicable(owner, properties, name)?.certain);
        }
        Ok(schemas)
    }

    pub(super) fn prove_properties(
        &mut self,
        reader: Subschema<'a>,
        properties: &'a Properties,
        writer: &Facts<'a>,
    ) -> Proof {
        for (name, id) in &properties.named {
            self.prove_named(reader.child(*id), name, writer)?;
        }
        for (pattern, id) in &properties.patterned {
            self.prove_patterned(reader.child(*id), pattern, writer)?;
        }
        match properties.rest {
            Some(id) => self.prove_rest(reader.child(id), properties, writer),
            None => Ok(()),
        }
    }

    /// The reader must accept all that the writer allows under a name. So a property can be added to a closed object, where
    /// nothing was allowed, but not to an open one, whose documents may have it already with any value.
    fn prove_named(&mut self, demand: Subschema<'a>, name: &str, writer: &Facts<'a>) -> Proof {
        let promised = self.promised_for(writer, name)?;
        self.covers_member(demand, &promised).map_err(|problem| {
            if writer
                .properties()
                .any(|(_, declared)| declared.named.contains_key(name))
            {
                return problem.within(name);
            }
            let reason = "the writer's open object allows other values here";
            Problem::new(reason, Remedy::CloseObject).within(name)
        })
    }

    /// A pattern that the writer has too matches the same names in both. A new one must accept each property that it may match.
    fn prove_patterned(
        &mut self,
        demand: Subschema<'a>,
        pattern: &'a str,
        writer: &Facts<'a>,
    ) -> Proof {
        self.spend(writer.cost())?;
        let mut promised = Vec::new();
        for (owner, properties) in writer.properties() {
            self.spend_on_bytes(pattern.len())?;
            promised.extend(properties.patterned.get(pattern).map(|id| owner.child(*id)));
        }
        if !promised.is_empty() {
            return self
                .covers_member(demand, &promised)
                .map_err(|problem| problem.within(pattern));
        }
        for name in writer.named() {
            if self.is_match(pattern, name)? != Some(false) {
                self.prove_named(demand, name, writer)?;
            }
        }
        self.prove_unnamed(demand, &BTreeMap::new(), writer)
            .map_err(|problem| problem.within(pattern))
    }

    /// `additionalProperties` must accept each property that the reader neither names nor matches. So a property cannot be
    /// removed from a closed object, and an open object cannot be closed.
    fn prove_rest(
        &mut self,
        demand: Subschema<'a>,
        properties: &'a Properties,
        writer: &Facts<'a>,
    ) -> Proof {
        let explain = |problem: Problem, name: &str| {
            if demand.is_false() {
                return Problem::forbidden("additionalProperties").within(name);
            }
            problem.within(name)
        };
        for name in writer.named() {
            if !self.surely_declares(properties, name)? {
                let promised = self.promised_for(writer, name)?;
                self.covers_member(demand, &promised)
                    .map_err(|problem| explain(problem, name))?;
            }
        }
        self.prove_unnamed(demand, &properties.patterned, writer)
            .map_err(|problem| explain(problem, "*"))
    }

    fn surely_declares(&mut self, properties: &'a Properties, name: &str) -> Proof<bool> {
        self.spend_on_bytes(name.len())?;
        if properties.named.contains_key(name) {
            return Ok(true);
        }
        for pattern in properties.patterned.keys() {
            if self.is_match(pattern, name)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Proves `demand` for the properties that the writer does not name, and that match none of the `exempt` patterns. Each
    /// of the writer's [`Properties`] holds them to one of its patterns or to its rest, so any one of them can give the proof.
    fn prove_unnamed(
        &mut self,
        demand: Subschema<'a>,
        exempt: &BTreeMap<String, NodeId>,
        writer: &Facts<'a>,
    ) -> Proof {
        if writer.properties().next().is_none() {
            return self.covers_member(demand, &[]);
        }
        let mut attempts = Attempts::default();
        for (owner, properties) in writer.properties() {
            let rest = properties.rest.map(|id| owner.child(id));
            let mut result = self.covers_member(demand, rest.as_slice());
            for (pattern, id) in &properties.patterned {
                self.spend_on_bytes(pattern.len())?;
                if result.is_ok() && !exempt.contains_key(pattern) {
                    result = self.covers_member(demand, &[owner.child(*id)]);
                }
            }
            match result {
                Ok(()) => return Ok(()),
                Err(problem) => attempts.add(problem),
            }
        }
        Err(attempts.into_problem())
    }

    /// `propertyNames` may be widened. Names are strings, so what it says of other kinds does not matter.
    pub(super) fn prove_names(&mut self, demand: Subschema<'a>, writer: &Facts<'a>) -> Proof {
        let promised = Vec::from_iter(writer.rules().filter_map(|(owner, rule)| match rule {
            Rule::PropertyNames(id) => Some(owner.child(*id)),
            _ => None,
        }));
        let names = self.narrow(Facts::any(Kinds::STRINGS), &promised)?;
        self.covers(demand, &names)
    }

    /// The reader may require only what the writer requires. Confluent's registry exempts a property with a `default`, but
    /// that is an annotation: a validator refuses the documents that lack the property all the same.
    pub(super) fn prove_required(&mut self, names: &BTreeSet<String>, writer: &Facts<'a>) -> Proof {
        for name in names {
            self.spend(writer.cost())?;
            self.spend_on_bytes(name.len())?;
            if !writer.required().any(|promised| promised.contains(name)) {
                let problem = Problem::new("only the reader requires it", Remedy::KeepOptional);
                return Err(problem.within(name));
            }
        }
        Ok(())
    }

    /// A dependency concerns only the objects that have its trigger. The writer may have no such objects. If it does, they
    /// satisfy its own dependencies on that trigger.
    pub(super) fn prove_dependencies(
        &mut self,
        reader: Subschema<'a>,
        dependencies: &[Dependency],
        writer: &Facts<'a>,
    ) -> Proof {
        for demand in dependencies {
            let trigger = self.promised_for(writer, &demand.trigger)?;
            if !trigger.iter().any(|schema| schema.is_false()) {
                let triggered = self.triggered(writer, demand)?;
                self.covers(reader.child(demand.schema), &triggered)?;
            }
        }
        Ok(())
    }

    /// The writer's objects that have the trigger of `demand`.
    fn triggered(&mut self, writer: &Facts<'a>, demand: &Dependency) -> Proof<Facts<'a>> {
        let mut promised = Vec::new();
        for (owner, rule) in writer.rules() {
            let Rule::Dependencies(promises) = rule else {
                continue;
            };
            self.spend_on_bytes(rule.bytes())?;
            for promise in promises {
                if promise.trigger == demand.trigger {
                    promised.push(owner.child(promise.schema));
                }
            }
        }
        self.narrow(writer.clone(), &promised)
    }
}
