//! One entry as a register. A cell that cannot be understood costs its row, because a guess would give wrong values.

use std::collections::{BTreeMap, BTreeSet};

use outpost_modbus::raw::{ORDERS, Order};
use outpost_modbus::{Format, Register, Table};

use crate::address::Numbering;
use crate::answers::{Answers, Scaling};
use crate::cells::{self, Kind};
use crate::columns::Entry;
use crate::conventions::Conventions;
use crate::headings::{Role, fold, has_part, is_one_of};
use crate::hints;
use crate::map::{Imported, Map};

/// Characters of a name that become part of a topic.
const NAME_LENGTH: usize = 64;

pub(crate) fn add_all(
    entries: &[Entry],
    conventions: &Conventions,
    answers: &Answers,
    map: &mut Map,
) {
    let mut names = BTreeSet::from(["set", "availability", "error"].map(str::to_owned));
    let is_placed = |entry: &Entry| {
        Some((fold(entry.cell(Role::Name)), place(entry, conventions, answers).ok()?.1))
    };
    let addresses: BTreeMap<String, u16> = entries.iter().filter_map(is_placed).collect();
    let parts = entries.iter().filter(|entry| entry.address.bit > Some(0));
    let divided: BTreeSet<&str> = parts.map(|entry| &*entry.address.digits).collect();
    let mut taken = BTreeMap::new();
    for entry in entries {
        let (line, mut notes) = (entry.row.line, Vec::new());
        let reader = Reader {
            entry,
            conventions,
            answers,
            addresses: &addresses,
            divided: &divided,
            notes: &mut notes,
        };
        let mut imported = match reader.read() {
            Ok(imported) => imported,
            Err(cause) => {
                map.leave_out(&entry.row, &cause);
                continue;
            }
        };
        let register = &mut imported.register;
        if names.contains(&register.name) {
            let own = format!("{}_{}", register.name, entry.address.digits);
            let own = if names.contains(&own) { format!("{own}_line_{line}") } else { own };
            notes.push(format!("the name {} is taken, so this register is {own}", register.name));
            register.name = own;
        }
        names.insert(register.name.clone());
        let is_whole = register.table.holds_bits()
            || !(matches!(register.format, Format::Bit(_)) || register.mask.is_some());
        let covered =
            (register.address..=u16::MAX).take(if is_whole { register.count().into() } else { 0 });
        let others: Vec<usize> =
            covered.filter_map(|address| taken.insert((register.table, address), line)).collect();
        notes.extend(
            others
                .first()
                .map(|other| format!("overlaps the register of line {other}; check both types")),
        );
        map.notes.extend(notes.into_iter().map(|note| format!("line {line}: {note}")));
        map.registers.push(imported);
    }
}

pub(crate) fn is_reserved(entry: &Entry) -> bool {
    let name = fold(entry.cell(Role::Name));
    let words = "reserved reserve reserviert reservado riservato reservee unused notused spare резерв 保留 预留";
    is_one_of(name.trim_end_matches(|c: char| c.is_ascii_digit()), words)
        || entry.cell(Role::Type) == "pad"
}

/// The table that the row itself names.
pub(crate) fn stated_table(entry: &Entry) -> Option<Table> {
    cells::table(entry.cell(Role::Table)).map(|(table, _)| table).or(entry.referenced_table())
}

/// The table is `None` while it is an open question.
pub(crate) fn place(
    entry: &Entry,
    conventions: &Conventions,
    answers: &Answers,
) -> Result<(Option<Table>, u16), String> {
    let cell = entry.cell(Role::Table);
    if !cell.is_empty() && cells::table(cell).is_none() {
        return Err(format!("the table {cell:?} is unknown"));
    }
    let (table, address) = conventions.numbering.place(&entry.address, stated_table(entry))?;
    let is_bit = cells::kind(entry.cell(Role::Type)) == Some(Kind::Exact(Format::Bit(0)));
    let is_written = cells::access(entry.cell(Role::Access), &fold(entry.heading(Role::Access)))
        .is_some_and(|(_, writes)| writes);
    let implied = (is_written && !is_bit).then_some(Table::Holding);
    Ok((table.or(entry.titled).or(implied).or(answers.table), address))
}

pub(crate) fn stated_order(entry: &Entry) -> Option<Order> {
    let (cell, heading) = (entry.cell(Role::Order), fold(entry.heading(Role::Order)));
    let flag = cells::access(cell, "writable").filter(|_| has_part(&heading, "swap mixed"));
    let swapped = if heading.contains("byte") { ORDERS[2].1 } else { ORDERS[1].1 };
    let flagged = flag.map(|(_, is_set)| if is_set { swapped } else { Order::default() });
    cells::order(cell)
        .or(flagged)
        .or_else(|| entry.cell(Role::Type).split([' ', '_', '(', ')']).find_map(cells::order))
}

/// The number in the column of sizes.
pub(crate) fn size(entry: &Entry) -> Option<u32> {
    entry
        .cell(Role::Size)
        .split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
        .filter(|size| (1..100_000).contains(size))
}

pub(crate) fn format(entry: &Entry, conventions: &Conventions) -> Result<Format, String> {
    let (cell, is_hex) = (entry.cell(Role::Type), conventions.numbering == Numbering::Hex);
    let size_bits =
        if fold(entry.cell(Role::Size)).contains("byte") { 8 } else { conventions.size_bits };
    let words = entry.span(is_hex).or_else(|| Some((size(entry)? * size_bits).div_ceil(16)));
    let table = conventions
        .numbering
        .place(&entry.address, stated_table(entry))
        .ok()
        .and_then(|(table, _)| table)
        .or(entry.titled);
    if table.is_some_and(Table::holds_bits) {
        return Ok(Format::Bit(0));
    }
    let own_bit = match stated_bits(entry)? {
        Some((bit, 1)) => Some(bit),
        _ => None,
    };
    let answered = conventions.types.get(&fold(cell)).copied();
    let kind = match answered {
        Some(Format::Text(_)) => Some(Kind::Text(None)),
        Some(format) => Some(Kind::Exact(format)),
        None => cells::kind(cell),
    };
    let is_flag = cell.is_empty() || kind == Some(Kind::Exact(Format::Bit(0)));
    let by_words = |formats: [Format; 3]| {
        [1, 2, 4].iter().position(|count| Some(*count) == words).map(|at| formats[at])
    };
    let format = match (kind, own_bit, entry.address.bit) {
        (_, Some(bit), _) => return Ok(Format::Bit(bit)),
        (_, _, Some(bit)) if is_flag && (bit > 0 || !cell.is_empty()) => {
            return Ok(Format::Bit(bit));
        }
        (_, _, Some(1..)) if cells::narrow_bits(cell).is_none() => {
            return Err(
                "the address has a bit, but the type is neither bool nor a part of a register"
                    .to_owned(),
            );
        }
        (Some(Kind::Exact(format)), ..) => Some(format),
        (Some(Kind::Float), ..) => Some(if words == Some(4) { Format::F64 } else { Format::F32 }),
        (Some(Kind::Integer { is_signed: true }), ..) => {
            by_words([Format::I16, Format::I32, Format::I64])
        }
        (Some(Kind::Integer { .. }), ..) => by_words([Format::U16, Format::U32, Format::U64]),
        (Some(Kind::Text(count)), ..) => {
            let counted = count
                .map(|count| if conventions.texts_count_words { count } else { count.div_ceil(2) });
            let words = words.and_then(|words| u16::try_from(words).ok()).or(counted);
            return words
                .map(Format::Text)
                .ok_or_else(|| "the text has no length; add a column Length".to_owned());
        }
        (None, ..) => None,
    };
    let format = format.ok_or_else(|| {
        format!("the type {cell:?} is unknown; find its width and sign in the manual, and add --type {}=TYPE with u16, i16, u32, i32, f32 or another type", fold(cell))
    })?;
    match words {
        Some(words)
            if format.is_number()
                && words != u32::from(format.words())
                && (answered.is_none() || cell.is_empty()) =>
        {
            Err(format!("the type {cell:?} does not fit the size of {words} registers"))
        }
        _ => Ok(format),
    }
}

/// The lowest bit and the number of bits in the column of bits, which has `3`, `Bit 3` or `4-7`.
fn stated_bits(entry: &Entry) -> Result<Option<(u8, u8)>, String> {
    let cell = entry.cell(Role::Bit);
    let numbers = cell.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    match numbers.map(|digits| digits.parse().ok().filter(|bit: &u8| *bit < 64)).collect::<Vec<_>>()
        [..]
    {
        [] if cell.is_empty() => Ok(None),
        [Some(bit)] => Ok(Some((bit, 1))),
        [Some(one), Some(other)] if !cell.contains(',') => {
            Ok(Some((one.min(other), one.abs_diff(other) + 1)))
        }
        _ => Err(format!("the bit {cell:?} is neither a number nor a range")),
    }
}

struct Reader<'a> {
    entry: &'a Entry,
    conventions: &'a Conventions,
    answers: &'a Answers,
    /// The address of each folded name.
    addresses: &'a BTreeMap<String, u16>,
    /// The addresses, as written, of which some row takes the higher bits.
    divided: &'a BTreeSet<&'a str>,
    notes: &'a mut Vec<String>,
}

impl Reader<'_> {
    fn read(mut self) -> Result<Imported, String> {
        let entry = self.entry;
        if is_reserved(entry) {
            return Err("is reserved".to_owned());
        }
        let name = topic_level(entry.cell(Role::Name));
        if name.is_empty() {
            return Err("has no name".to_owned());
        }
        let (table, address) = place(entry, self.conventions, self.answers)?;
        let table = table.ok_or("has no table; see --table")?;
        let format = match cells::kind(entry.cell(Role::Type)) {
            _ if !table.holds_bits() => format(entry, self.conventions)?,
            Some(Kind::Exact(format)) if format.words() == 1 => Format::Bit(0),
            None | Some(Kind::Integer { .. }) => Format::Bit(0),
            _ => {
                return Err(
                    "is a coil or discrete input, which its type does not fit; see --numbering"
                        .to_owned(),
                );
            }
        };
        let format = self.signed(format)?;
        let description =
            Some(entry.cell(Role::Description)).filter(|text| *text != entry.cell(Role::Name));
        let mut imported = Imported {
            register: Register::new(&name, table, address, format),
            unit: String::new(),
            description: description.unwrap_or_default().to_owned(),
            no_value: None,
            scale_register: None,
        };
        self.access(&mut imported.register);
        if format.is_number() {
            let cell = entry.cell(Role::Order);
            if format.words() > 1 && !cell.is_empty() && stated_order(entry).is_none() {
                return Err(format!(
                    "the byte order {cell:?} is unclear; write ABCD or CDAB there, or add --column order=none"
                ));
            }
            let order = stated_order(entry)
                .or(self.answers.order)
                .filter(|_| format.words() > 1)
                .unwrap_or_default();
            (imported.register.word_swap, imported.register.byte_swap) =
                (order.word_swap, order.byte_swap);
            self.part(&mut imported.register)?;
            self.scaling(&mut imported)?;
            self.check_scale(&imported)?;
            self.check_sign(&imported.register)?;
            self.limits(&mut imported);
        }
        imported.register.check().map_err(|(key, reason)| format!("{key}: {reason}"))?;
        Ok(imported)
    }

    /// Applies the column of signs.
    fn signed(&self, format: Format) -> Result<Format, String> {
        let cell = self.entry.cell(Role::Signed);
        let has_sign = matches!(format, Format::I16 | Format::I32 | Format::I64);
        match cells::is_signed(cell) {
            _ if cell.is_empty() || !format.is_integer() => Ok(format),
            Some(true) => Ok(cells::with_sign(format)),
            Some(false) if !has_sign => Ok(format),
            _ => Err(format!(
                "the sign {cell:?} does not fit the type; see --type, or add --column signed=none"
            )),
        }
    }

    /// A row without a scale is left out if one of its texts has a scale.
    fn check_scale(&self, imported: &Imported) -> Result<(), String> {
        let (entry, register) = (self.entry, &imported.register);
        let is_settled = !register.format.is_integer()
            || (register.scale - 1.0).abs() > 1e-9
            || [Role::Scale, Role::Decimals].iter().any(|role| !entry.cell(*role).is_empty())
            || self.answers.columns.get(&Role::Scale).is_some_and(|column| column == "none");
        let is_hint = |(heading, cell): &(&str, &str)| {
            hints::has_scale(cell)
                || hints::has_scale(heading)
                || (fold(heading) == "precision" && *cell != "0")
        };
        let unit = (entry.heading(Role::Unit), &*imported.unit);
        match entry
            .unread()
            .chain([unit].into_iter().filter(|(_, unit)| !unit.is_empty()))
            .find(is_hint)
            .filter(|_| !is_settled)
        {
            Some((heading, cell)) => Err(format!(
                "{cell:?} under {heading:?} may be a scale or a coding; give the row a factor in a column Scale, or add --column scale=none"
            )),
            None => Ok(()),
        }
    }

    /// A word such as `word` or `int` gives no sure sign, so limits or a remark that need the other sign cost the row.
    fn check_sign(&self, register: &Register) -> Result<(), String> {
        let (entry, word) = (self.entry, fold(self.entry.cell(Role::Type)));
        let limit = |role| cells::number(entry.cell(role), self.conventions.decimal).unwrap_or(0.0);
        let misfits = match register.format {
            Format::U16 | Format::U32 | Format::U64 => {
                let has_hint = entry.cell(Role::Signed).is_empty()
                    && register.offset >= 0.0
                    && entry.unread().any(|(_, cell)| hints::has_sign(cell));
                !word.starts_with('u')
                    && (has_hint || limit(Role::Minimum) < register.offset.min(0.0))
            }
            Format::I16 => {
                !word.contains("16")
                    && limit(Role::Maximum)
                        > 32_767.0 * register.scale.max(1.0) + register.offset.max(0.0)
            }
            _ => false,
        };
        if misfits && register.scale > 0.0 && !self.answers.types.contains_key(&word) {
            return Err(format!(
                "its limits or remarks need another sign than its type has; add --type {word}=TYPE, or correct the row"
            ));
        }
        Ok(())
    }

    /// A byte that has its register to itself needs no mask, which would cost a read before each write.
    fn part(&self, register: &mut Register) -> Result<(), String> {
        let address = &self.entry.address;
        let is_part = |bits: &u8| *bits != 8 || self.divided.contains(&*address.digits);
        let of_type = cells::narrow_bits(self.entry.cell(Role::Type)).filter(is_part);
        let Some((lowest, bits)) =
            stated_bits(self.entry)?.or(of_type.map(|bits| (address.bit.unwrap_or(0), bits)))
        else {
            return Ok(());
        };
        if u32::from(lowest) + u32::from(bits) > register.format.bits() {
            return Err("its bits lie outside its type".to_owned());
        }
        if u32::from(bits) < register.format.bits() {
            (register.mask, register.shift) = (Some(((1 << bits) - 1) << lowest), lowest as i8);
        }
        Ok(())
    }

    fn access(&mut self, register: &mut Register) {
        let cell = self.entry.cell(Role::Access);
        let stated = cells::access(cell, &fold(self.entry.heading(Role::Access)));
        if stated.is_none() && !cell.is_empty() {
            self.notes
                .push(format!("the access {cell:?} is unknown, so the register is read-only"));
        }
        let by_function =
            cells::table(self.entry.cell(Role::Table)).is_some_and(|(_, writes)| writes);
        let (reads, writes) = stated.unwrap_or((true, by_function && cell.is_empty()));
        if writes && !register.table.is_writable() {
            self.notes
                .push("this table cannot be written, so the register is read-only".to_owned());
        }
        register.writable = writes && register.table.is_writable() && !self.answers.read_only;
        register.write_multiple =
            register.writable && cells::writes_only_many(self.entry.cell(Role::Table));
        register.readable = reads || !register.writable;
    }

    fn scaling(&mut self, imported: &mut Imported) -> Result<(), String> {
        let (entry, decimal) = (self.entry, self.conventions.decimal);
        let labels = [Role::Unit, Role::Labels].map(|role| cells::labels(entry.cell(role)));
        let (of_unit, unit) =
            cells::unit(if labels[0].is_some() { "" } else { entry.cell(Role::Unit) }, decimal);
        let is_unit = unit.chars().count() <= 20
            && !unit.contains(['=', ':', ';', '~'])
            && !unit.starts_with('-');
        if is_unit {
            unit.clone_into(&mut imported.unit);
        } else {
            self.notes.push(format!("{:?} is no unit, and is not used", entry.cell(Role::Unit)));
        }
        let (own, of_unit) = (self.factor(imported)?, of_unit.filter(|_| is_unit));
        let is_one = |factor: &f64| (factor - 1.0).abs() < 1e-9;
        let places = entry.cell(Role::Decimals).trim_start_matches("FIX").parse::<u8>().ok();
        let of_places = places
            .and_then(|places| cells::power_of_ten(-f64::from(places)))
            .filter(|_| imported.register.format.is_integer());
        let register = &mut imported.register;
        register.scale = match (own.filter(|own| !is_one(own)), of_unit.filter(|own| !is_one(own)))
        {
            (Some(own), Some(other)) if !is_one(&(own / other)) => {
                return Err(format!("the scale {own} differs from the {other} of the unit"));
            }
            (Some(scale), _) | (_, Some(scale)) => scale,
            (None, None) if own.is_some() && of_places.is_some_and(|factor| !is_one(&factor)) => {
                return Err("has the scale 1 and also decimals; add --column decimals=none or --column scale=none".to_owned());
            }
            (None, None) => own.or(of_unit).or(of_places).unwrap_or(1.0),
        };
        let offset = entry.cell(Role::Offset);
        if !offset.is_empty() {
            register.offset = cells::number(offset, decimal)
                .ok_or_else(|| format!("the offset {offset:?} is no number"))?;
        }
        let is_plain =
            register.format.is_integer() && is_one(&register.scale) && imported.unit.is_empty();
        register.labels =
            labels.into_iter().flatten().next().filter(|_| is_plain).unwrap_or_default();
        Ok(())
    }

    /// The factor of the scale column. Its cell can also name the register with an exponent, as in SunSpec.
    fn factor(&self, imported: &mut Imported) -> Result<Option<f64>, String> {
        let (cell, decimal) = (self.entry.cell(Role::Scale), self.conventions.decimal);
        if cell.is_empty() {
            return Ok(None);
        }
        let with_unit = || cells::unit(cell, decimal).0.filter(|factor| *factor < 1.0);
        let factor = match (cells::plain_factor(cell, decimal), self.conventions.scaling) {
            (Some(exponent), Scaling::Exponent) => cells::power_of_ten(exponent),
            (Some(0.0), _) => {
                return Err("the scale is 0; if it is an exponent, add --scale exponent".to_owned());
            }
            (Some(divisor), Scaling::Divide) => Some(1.0 / divisor),
            (Some(factor), Scaling::Multiply) => Some(factor),
            (None, _) => cells::explicit_factor(cell, decimal).or_else(with_unit),
        };
        if factor.is_none() {
            let address = self
                .addresses
                .get(&fold(cell.trim_start_matches("scale_reg_pow_10")))
                .filter(|_| imported.register.format.is_integer());
            imported.scale_register = Some(*address.ok_or_else(|| {
                format!("the scale {cell:?} is neither a number nor the name of a register")
            })?);
        }
        Ok(factor)
    }

    fn limits(&mut self, imported: &mut Imported) {
        let (entry, decimal) = (self.entry, self.conventions.decimal);
        let marker = entry.cell(Role::NoValue).replace(' ', "");
        let hex = marker.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let bits = imported.register.format.bits();
        let fits = |number: &i128| {
            (-(1_i128 << (bits - 1))..1_i128 << bits).contains(number)
                && imported.register.format.is_integer()
        };
        imported.no_value = hex.map(i128::from).or(marker.parse().ok()).filter(fits);
        if imported.no_value.is_none() && !marker.is_empty() {
            self.notes.push(format!("the marker {marker:?} for \"no value\" is not used"));
        }
        let register = &mut imported.register;
        let cells = [Role::Minimum, Role::Maximum].map(|role| entry.cell(role));
        if !register.writable || cells == ["", ""] {
            return;
        }
        // The limits of a scaled register may stand before or after scaling.
        let is_plain =
            (register.scale, register.offset, imported.scale_register) == (1.0, 0.0, None);
        let limits = cells.map(|cell| cells::number(cell, decimal).filter(|_| is_plain));
        // Many maps have two zeros for a register without limits.
        if let [Some(least), Some(most)] = limits
            && (least > most || (least, most) == (0.0, 0.0))
        {
            return self
                .notes
                .push(format!("the limits {cells:?} allow no change, and are not used"));
        }
        [register.minimum, register.maximum] = limits;
        if limits.iter().zip(cells).any(|(limit, cell)| limit.is_none() && !cell.is_empty()) {
            self.notes.push(format!(
                "the limits {cells:?} are not used; add minimum and maximum as scaled values"
            ));
        }
    }
}

/// `Active energy (+)` becomes `active_energy_plus`.
fn topic_level(name: &str) -> String {
    let name = name.to_lowercase().replace('+', " plus ");
    let words: Vec<_> =
        name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    words.join("_").chars().take(NAME_LENGTH).collect()
}
