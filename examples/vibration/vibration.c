// Scores vibration windows against a baseline that it learns for each machine.
//
//   in:   {"machine": "pump-1", "samples": [12, -40, …]}    256 whole numbers, taken at 2,560 Hz on a 50 Hz shaft
//   out:  {"alarm": true, "score": 7.3, "feature": "peaks"}
//
// The first 100 windows of a machine must be healthy. They form its baseline, and have no result.

#include <stdint.h>

#define IMPORT(name) __attribute__((import_module("env"), import_name(#name)))
#define EXPORT(name) __attribute__((export_name(#name)))

IMPORT(state_get) uint32_t state_get(const void *key, uint32_t key_len, void *value, uint32_t room);
IMPORT(state_set) void state_set(const void *key, uint32_t key_len, const void *value, uint32_t len);

enum { SAMPLES = 256, BASELINE_WINDOWS = 100, MACHINE_BYTES_MAX = 64 };
enum { NO_MACHINE = -1, BAD_SAMPLES = -2 };
enum { LEVEL, SHAFT, TWICE_SHAFT, HIGH_BAND, PEAKS, FEATURES };

static const char *const NAMES[FEATURES] = {"level", "shaft", "twice_shaft", "high_band", "peaks"};
// Standard deviations above the baseline.
static const float ALARM_SCORE = 3.5f;

// Running mean and sum of squared deviations, after Welford.
struct baseline {
    uint32_t windows;
    float mean[FEATURES], squares[FEATURES];
};

static char input[8192], output[80];

// The input

static const char *skip_space(const char *at) {
    while (*at && (unsigned char)*at <= ' ') at++;
    return at;
}

// The place behind the first character of a field's value, or 0.
static const char *field(const char *quoted_name, char opening) {
    for (const char *start = input; *start; start++) {
        const char *at = start, *name = quoted_name;
        while (*name && *at == *name) at++, name++;
        if (*name || *(at = skip_space(at)) != ':') continue;
        at = skip_space(at + 1);
        return *at == opening ? at + 1 : 0;
    }
    return 0;
}

static int read_samples(float *samples) {
    const char *at = field("\"samples\"", '[');
    for (int i = 0; at && i < SAMPLES; i++) {
        at = skip_space(at);
        int is_negative = *at == '-', value = 0, digits = 0;
        for (at += is_negative; *at >= '0' && *at <= '9' && digits < 7; digits++) value = value * 10 + *at++ - '0';
        at = skip_space(at);
        if (!digits || *at++ != (i + 1 < SAMPLES ? ',' : ']')) return 0;
        samples[i] = is_negative ? -value : value;
    }
    return at != 0;
}

// The model

// The amplitude at one frequency, after Goertzel. The coefficient is 2 cos(2 pi frequency / sample rate).
static float amplitude(const float *samples, float coefficient) {
    float last = 0, before = 0;
    for (int i = 0; i < SAMPLES; i++) {
        float next = samples[i] + coefficient * last - before;
        before = last, last = next;
    }
    return __builtin_sqrtf(__builtin_fabsf(last * last + before * before - coefficient * last * before)) * 2 / SAMPLES;
}

static void describe(const float *samples, float *features) {
    float mean = 0, power = 0, steps2 = 0, steps4 = 0;
    for (int i = 0; i < SAMPLES; i++) mean += samples[i] / SAMPLES;
    for (int i = 1; i < SAMPLES; i++) {
        float step = samples[i] - samples[i - 1];
        power += (samples[i] - mean) * (samples[i] - mean);
        steps2 += step * step;
        steps4 += step * step * step * step;
    }
    features[LEVEL] = __builtin_sqrtf(power / SAMPLES);
    features[SHAFT] = amplitude(samples, 1.98495907f);
    features[TWICE_SHAFT] = amplitude(samples, 1.94006251f);
    features[HIGH_BAND] = __builtin_sqrtf(steps2 / SAMPLES);
    features[PEAKS] = steps2 > 0 ? steps4 / steps2 / steps2 * SAMPLES : 0; // the kurtosis of the steps
}

static void learn(struct baseline *baseline, const float *features) {
    baseline->windows++;
    for (int i = 0; i < FEATURES; i++) {
        float deviation = features[i] - baseline->mean[i];
        baseline->mean[i] += deviation / baseline->windows;
        baseline->squares[i] += deviation * (features[i] - baseline->mean[i]);
    }
}

// The output

static char *append(char *at, const char *text) {
    while (*text) *at++ = *text++;
    return at;
}

static char *append_number(char *at, uint32_t number) {
    if (number >= 10) at = append_number(at, number / 10);
    *at = '0' + number % 10;
    return at + 1;
}

static int64_t judge(const struct baseline *baseline, const float *features) {
    float score = 0;
    int worst = LEVEL;
    for (int i = 0; i < FEATURES; i++) {
        float spread = __builtin_sqrtf(baseline->squares[i] / (baseline->windows - 1));
        float deviations = (features[i] - baseline->mean[i]) / (spread + 1e-3f);
        if (deviations > score) score = deviations, worst = i;
    }
    uint32_t tenths = score < 1e6f ? score * 10 : 1e7f;
    char *at = append(output, score > ALARM_SCORE ? "{\"alarm\":true,\"score\":" : "{\"alarm\":false,\"score\":");
    at = append_number(append(append_number(at, tenths / 10), "."), tenths % 10);
    at = append(append(append(at, ",\"feature\":\""), NAMES[worst]), "\"}");
    return (int64_t)(uintptr_t)output << 32 | (at - output);
}

// The exports

EXPORT(alloc) char *alloc(uint32_t len) { return len < sizeof input ? input : 0; }

EXPORT(on_event) int64_t on_event(char *message, uint32_t len) {
    message[len] = 0;
    const char *machine = field("\"machine\"", '"');
    uint32_t machine_len = 0;
    while (machine && machine[machine_len] && machine[machine_len] != '"') machine_len++;
    if (machine_len == 0 || machine_len > MACHINE_BYTES_MAX) return NO_MACHINE;

    float samples[SAMPLES], features[FEATURES];
    if (!read_samples(samples)) return BAD_SAMPLES;
    describe(samples, features);

    struct baseline baseline = {0};
    state_get(machine, machine_len, &baseline, sizeof baseline);
    if (baseline.windows >= BASELINE_WINDOWS) return judge(&baseline, features);
    learn(&baseline, features);
    state_set(machine, machine_len, &baseline, sizeof baseline);
    return 0;
}
