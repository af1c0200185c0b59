//! Validates custom jobs.
//!
//! Invariant: no accepted image, variable or file name can be mistaken for a flag or escape the job's directory.

use covey_state::jobs::custom_job::{
    CPUS_MAX, MEMORY_BYTES_MIN, Network, PARTS_MAX, PROGRAM_BYTES_MAX, Program, Resources, TIME_MICROS_MAX,
};
use covey_state::jobs::job::JobSpec;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, check_limit, check_name, ensure};
use covey_state::time_span::{SECOND, format_time_span};

/// Maximum length of an image, variable or file name, in bytes.
const NAME_BYTES_MAX: usize = 255;

pub(super) fn check(spec: &JobSpec, program: &Program) -> Result<(), Rejection> {
    let names = [&spec.dataset, &spec.algorithm, &spec.model];
    let has_no_names = names.iter().all(|name| name.is_empty()) && spec.alias.is_none();
    let has_no_settings = spec.parameters.is_empty() && spec.text_parameters.is_empty();
    let has_no_work = spec.batch.is_none() && spec.search.is_none() && spec.exclude.is_empty();
    ensure(has_no_names && has_no_settings && has_no_work, "run", || {
        "a job with a program has none of the fields of a training or a batch prediction".to_owned()
    })?;
    check_program(program)
}

pub(crate) fn check_program(program: &Program) -> Result<(), Rejection> {
    check_name("run.role", &program.role)?;
    check_entrypoint(program)?;
    check_parts(program)?;
    check_resources(program.resources)
}

fn check_entrypoint(program: &Program) -> Result<(), Rejection> {
    if let Some(image) = &program.image {
        let has_valid_start = image.starts_with(|first: char| first.is_ascii_alphanumeric());
        // Podman also accepts local paths as images.
        let is_path = image.contains(":/") || image.contains("..");
        return ensure(
            has_valid_start && is_safe_name(image, "._-/:@") && !is_path,
            "run.image",
            || format!("`{}` is not the name of an image", abbreviate(image)),
        );
    }
    ensure(!program.command.is_empty(), "run", || {
        "one of the fields `command` and `image` is needed".to_owned()
    })?;
    ensure(program.network == Network::Host, "run.network", || {
        "`none` needs an `image`: a command can reach whatever the node's user can".to_owned()
    })
}

fn check_parts(program: &Program) -> Result<(), Rejection> {
    check_limit(program.command.len(), PARTS_MAX, "words of a command")?;
    check_limit(program.environment.len(), PARTS_MAX, "variables of a program")?;
    check_limit(program.files.len(), PARTS_MAX, "files of a program")?;
    for name in program.environment.keys() {
        ensure(is_safe_name(name, "_"), "run.environment", || {
            format!("`{}` is not a name of letters, digits and `_`", abbreviate(name))
        })?;
    }
    for name in program.files.keys() {
        ensure(
            is_safe_name(name, "._-") && !name.starts_with('.'),
            "run.files",
            || {
                let name = abbreviate(name);
                format!("`{name}` is not a name of letters, digits, `_`, `-` and, not at its beginning, `.`")
            },
        )?;
    }
    let words = || program.command.iter().chain(program.environment.values());
    for word in words() {
        ensure(!word.contains('\0'), "run", || {
            format!("`{}` has a zero byte", abbreviate(word).escape_debug())
        })?;
    }
    let bytes = words().chain(program.files.values()).map(String::len).sum();
    check_limit(
        bytes,
        PROGRAM_BYTES_MAX,
        "bytes of a program's command, environment and files",
    )
}

fn check_resources(resources: Resources) -> Result<(), Rejection> {
    let Resources {
        memory_bytes,
        cpus,
        time_micros,
    } = resources;
    ensure(memory_bytes >= MEMORY_BYTES_MIN, "run.resources.memory", || {
        format!("{memory_bytes} bytes are less than {MEMORY_BYTES_MIN}")
    })?;
    ensure((1..=CPUS_MAX).contains(&cpus), "run.resources.processors", || {
        format!("{cpus} is not a number from 1 to {CPUS_MAX}")
    })?;
    ensure(
        (SECOND..=TIME_MICROS_MAX).contains(&time_micros),
        "run.resources.time",
        || {
            let longest = format_time_span(TIME_MICROS_MAX);
            format!("{time_micros} microseconds are not a time from 1s to {longest}")
        },
    )
}

/// Whether a string is short and contains only letters, digits and `extra_chars`.
fn is_safe_name(text: &str, extra_chars: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || extra_chars.contains(c);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_allowed)
}
