/*
 * The order of the release's code.
 *
 * One binary is manager, runner and command line. The kernel maps 64 KiB around each page of code that is run, so a process whose
 * functions are spread over the whole binary has nearly all of it resident. Here code that is run together is put together.
 *
 * Each function has a section of its own, named by its symbol. With `-C symbol-mangling-version=v0` a symbol also names the types
 * that a generic function is made for, each word after its length. The first pattern that matches counts, and what none matches
 * stays in `.text`. An outdated pattern only costs memory, so `tests/layout` checks those that name Quorate's own modules.
 */
SECTIONS {
    .text.rare : {
        *(.text.*3fmt5Debug3fmt*)
        *(.text.*5gimli* .text.*9addr2line* .text.*11miniz_oxide* .text.*14rustc_demangle*)
        *(.text.*12regex_syntax* .text.*14regex_automata* .text.*11tungstenite* .text.*3url* .text.*4idna*)
        *(.text.*5tls12* .text.*7console* .text.*12clap_builder6output*)
    }
    .text.commands : {
        /* `[0-8]` leaves out the client's `api_types`, which managers use too. */
        *(.text.*11quorate_cli* .text.*7quorate3dev* .text.*14quorate_client[0-8]*)
        *(.text.*13clap_complete* .text.*11clap_mangen* .text.*11comfy_table* .text.*9indicatif*)
        *(.text.*7reqwest* .text.*serde_json_path*)
    }
    .text.cache : { *(.text.*5redis* .text.*7combine* .text.*15quorate_manager5cache*) }
    .text.engine : { *(.text.*7bollard* .text.*13bollard_stubs* .text.*14quorate_engine*) }
    .text.schemas : { *(.text.*6utoipa*) }
    .text.json : { *(.text.*10serde_json*) }
    .text.api : { *(.text.*11quorate_api* .text.*9api_types*) }
    .text.http : { *(.text.*_2h2* .text.*5hyper* .text.*hyper_util* .text.*4axum* .text.*4http*) }
    .text.manager : {
        *(.text.*8openraft* .text.*4sled* .text.*4imbl* .text.*metrics_exporter* .text.*12metrics_util*)
        *(.text.*17quorate_consensus* .text.*13quorate_state* .text.*15quorate_control*)
        *(.text.*13quorate_model7command* .text.*15quorate_manager7session* .text.*7quorate4node*)
    }
    .text.settings : { *(.text.*4toml*) }
    .text.runner : { *(.text.*14quorate_runner*) }
    .text.serving : { *(.text.*_6server[0-9]* .text.*16quorate_security5probe* .text.*16quorate_security9admission* .text.*15quorate_runtime4wire7streams*) }
    .text.model : { *(.text.*13quorate_model*) }
} INSERT AFTER .text;
