//! Lets libFuzzer choose the events of the simulation, which panics if a property is violated.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    portolan_frames::opening::is_undecided(input);
    portolan_frames::simulation::run(input);
});
