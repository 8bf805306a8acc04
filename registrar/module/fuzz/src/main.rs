//! Lets libFuzzer choose the events of the simulation and the input of the parsers. A violated property panics.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    portolan_frames::opening::is_undecided(input);
    portolan_frames::simulation::run(input);
    portolan_http::properties::check(input);
});
