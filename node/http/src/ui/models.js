// Models: lineage, version metrics and deployments.

import { call, list, tryCall } from './api.js';
import { featureOfInput } from './catalog.js';
import { bar, lines } from './chart.js';
import { h } from './dom.js';
import { isActive, jobTable } from './jobs.js';
import { nameOf, names } from './names.js';
import {
  badge,
  card,
  chips,
  empty,
  facts,
  head,
  lineage,
  lineageLink,
  link,
  pair,
  quiet,
  row,
  table,
  time,
  versionLink,
} from './parts.js';
import { at } from './route.js';
import { ago, bytes, count, measure, number, plural, word } from './words.js';

/** Quality metrics in order of preference. */
const QUALITY_METRICS = ['auc', 'auc_binned', 'log_loss', 'rmse', 'accuracy', 'mae', 'r2', 'ndcg'];
/** The prefix of metrics on the rows of `holdout_fraction`. */
const HOLDOUT = 'holdout_';
/** The algorithms that Covey trains. */
const TRAINED =
  /^(gradient_boosting(_regression)?|(linear|logistic)_regression|decision_tree|random_forest|naive_bayes|k_means|gaussian_mixture)$/;
/** The color of reference lines. */
const GRAY = 6;
/** The maximum number of training curves. */
const CURVES = 5;

/** @type {import('./parts.js').Section} */
export const models = {
  name: 'Models',
  key: '4',
  every: 15,
  async show([name, version]) {
    if (version) return one(name, version);
    if (name) return all(name);
    const [registered, deployed, jobs] = await Promise.all([
      call('Registry/ListModels'),
      tryCall('Serving/ListDeployments'),
      tryCall('Training/ListJobs'),
    ]);
    const models = list(registered.models);
    const running = list(jobs?.jobs).filter(isActive);
    const serving = (/** @type {string} */ name) => list(deployed?.deployments).filter(({ spec }) => spec.model === name);
    return [
      head('Models', `${plural(models.length, 'model')}, with versions and lineage.`),
      running.length > 0 && card('Active jobs', await jobTable(running)),
      models.length
        ? card(
            'Registered models',
            table(models, {
              model: (model) => link('models', model.name),
              '#versions': ({ newestVersion }) => count(newestVersion),
              aliases: ({ aliases }) =>
                Object.entries(aliases ?? {}).map(([alias, version]) => badge(`${alias}: ${version}`, 'good')),
              'served by': (model) => row(serving(model.name).map(({ spec }) => link('deployments', spec.name))),
              registered: ({ createdAtMicros }) => ago(createdAtMicros),
            }),
          )
        : empty(
            'No model is registered yet. Train one, or import one from XGBoost, LightGBM, CatBoost or scikit-learn.',
            'covey model import fraud --file model.json',
          ),
    ];
  },
};

/** @param {string} model */
async function all(model) {
  const [found, registered, deployed] = await Promise.all([
    call('Registry/ListVersions', { model }),
    call('Registry/ListModels'),
    tryCall('Serving/ListDeployments'),
  ]);
  const { aliases = {}, description } = list(registered.models).find(({ name }) => name === model) ?? {};
  const versions = list(found.versions);
  const newest = versions.toReversed();
  const servesNewest = (/** @type {any} */ replica) => replica.model === model && replica.version === newest[0]?.number;
  const serving = list(deployed?.deployments).filter(({ replicas }) => list(replicas).some(servesNewest));
  const qualities = qualityColumns(versions);
  const reports = await Promise.all(
    newest.slice(0, CURVES).map(({ number }) => tryCall('Registry/GetReport', { model, number })),
  );
  const curves = reports.filter((report) => report?.learntLosses?.length).map(curve);
  return [
    head(
      model,
      [description || `${plural(versions.length, 'version')}.`, ' ', lineageLink('model', model)],
      [['#/models', 'Models']],
    ),
    newest.length ? origin(newest[0], serving) : empty('No versions yet.', 'covey train --help'),
    pair(
      curves.length > 0 && card('Training curves', 'loss after each step', lines('Loss after each step', curves)),
      qualities.length > 0 && versions.length > 1 && card('Quality by version', qualityChart(versions, qualities)),
    ),
    newest.length > 0 &&
      card(
        'Versions',
        table(newest, {
          version: ({ number }) => h('a', { href: at('models', model, number) }, `version ${number}`),
          algorithm: ({ spec }) => spec.algorithm,
          dataset: ({ spec }) =>
            spec.lineage?.dataset ? versionLink('datasets', spec.lineage.dataset, spec.lineage.datasetVersion) : '–',
          ...Object.fromEntries(qualities.map(({ name, of }) => [`#${name}`, (version) => measure(of(version))])),
          ...(versions.some(verification) && { verification: (version) => verification(version) || '–' }),
          aliases: ({ number }) =>
            Object.keys(aliases)
              .filter((alias) => aliases[alias] === number)
              .map((alias) => badge(alias, 'good')),
          created: ({ createdAtMicros }) => ago(createdAtMicros),
          by: ({ createdBy }) => createdBy,
        }),
      ),
    Object.keys(aliases).length > 0 &&
      card(
        'Aliases',
        'newest first',
        table(await moves(model, Object.keys(aliases)), {
          moved: ({ atMicros }) => time(atMicros),
          alias: ({ alias }) => alias,
          version: ({ version, previous }) => `${previous ? `${previous} → ` : ''}${version ?? 'removed'}`,
          by: ({ by }) => by,
          reason: ({ reason }) => reason || '–',
        }),
      ),
  ];
}

/**
 * The preferred holdout, in-sample and user-reported metric. They are not comparable, so each gets its own column.
 * @param {any[]} versions
 */
function qualityColumns(versions) {
  const kinds = [
    { label: 'holdout ', prefix: HOLDOUT, trained: true },
    { label: 'in-sample ', prefix: '', trained: true },
    { label: '', prefix: '', trained: false },
  ];
  return kinds.flatMap(({ label, prefix, trained }) => {
    const metrics = (/** @type {any} */ { spec }) => (TRAINED.test(spec.algorithm) === trained && spec.metrics) || {};
    const metric = QUALITY_METRICS.find((name) => versions.some((version) => prefix + name in metrics(version)));
    const of = (/** @type {any} */ version) => number(metrics(version)[prefix + metric] ?? NaN);
    return metric ? [{ name: label + metric, of }] : [];
  });
}

/**
 * @param {any[]} versions
 * @param {ReturnType<typeof qualityColumns>} qualities
 */
const qualityChart = (versions, qualities) =>
  lines(
    qualities.map(({ name }) => name).join(', '),
    qualities.map(({ name, of }) => ({ name, points: versions.map((version) => [number(version.number), of(version)]) })),
  );

/**
 * Whether an imported version was compared with the original model; empty for one that Covey trained.
 * @param {any} version
 */
function verification({ spec }) {
  if (!spec.verification) return TRAINED.test(spec.algorithm) ? '' : 'unverified';
  const { rows = 0, largestDifference = 0 } = spec.verification;
  if (!Number(rows)) return 'unverified';
  return `verified (${rows} rows, largest difference ${largestDifference && number(largestDifference).toExponential(1)})`;
}

/**
 * Describes the rows that a version's metrics were computed on.
 * @param {any} spec
 * @param {any} report
 */
function evaluatedOn(spec, report) {
  if (!report) return TRAINED.test(spec.algorithm) && `in-sample, except ${HOLDOUT}*`;
  const rows = number(report.rows);
  return report.heldOut ? `on ${plural(rows, 'holdout row')}` : `in-sample, on ${plural(rows, 'training row')}`;
}

/**
 * The history of these aliases, newest first.
 * @param {string} model
 * @param {string[]} aliases
 */
async function moves(model, aliases) {
  const found = await Promise.all(
    aliases.map(async (alias) => {
      const history = await call('Registry/AliasHistory', { model, alias });
      return list(history.moves).map((move) => ({ alias, ...move }));
    }),
  );
  return found
    .flat()
    .sort((one, other) => number(other.atMicros) - number(one.atMicros))
    .slice(0, 50);
}

/**
 * A version's validation loss if available, otherwise its training loss.
 * @param {any} report
 */
const curve = ({ version, learntLosses, heldOutLosses }) => losses(`version ${version}`, heldOutLosses ?? learntLosses);

/**
 * @param {string} name
 * @param {any[]} values
 * @returns {import('./chart.js').Series}
 */
const losses = (name, values) => ({ name, points: values.map((loss, step) => [step + 1, number(loss)]) });

/**
 * A version's lineage and deployments.
 * @param {any} version
 * @param {any[]} serving
 */
function origin({ model, number: version, spec }, serving) {
  const { dataset, datasetVersion, viewVersions, job } = spec.lineage ?? {};
  // Generated views are folded under their stream.
  const views = new Set(Object.keys(viewVersions ?? {}).map((name) => names.owners.get(`view/${name}`)?.split('/')[1] ?? name));
  return lineage(
    [...views].map((name) => ({
      kind: 'view',
      name,
      href: at('features', name),
      note: viewVersions[name] && `schema ${viewVersions[name]}`,
    })),
    dataset ? [{ kind: 'dataset', name: `${dataset}@${datasetVersion}`, href: at('datasets', dataset, datasetVersion) }] : [],
    job ? [{ kind: 'job', name: spec.algorithm, href: at('jobs', job), note: job.slice(0, 12) }] : [],
    [{ kind: 'model', name: model, href: at('models', model, version), note: `version ${version}` }],
    serving.map(({ spec }) => {
      const note = spec.alias ? `@${spec.alias}` : `version ${spec.version}`;
      return { kind: 'deployment', name: spec.name, href: at('deployments', spec.name), note };
    }),
  );
}

/**
 * @param {string} model
 * @param {string} version
 */
async function one(model, version) {
  const which = { model, number: version };
  const [found, report] = await Promise.all([call('Registry/GetVersion', which), tryCall('Registry/GetReport', which)]);
  const { spec, createdAtMicros, createdBy } = found;
  const breadcrumbs = /** @type {[string, string][]} */ ([
    ['#/models', 'Models'],
    [at('models', model), model],
  ]);
  const input = (/** @type {string} */ name) =>
    spec.service ? h('a', { href: at('services', spec.service, featureOfInput(name)) }, nameOf(name)) : name;
  const settings = { ...report?.trainedOn?.parameters, ...report?.trainedOn?.textParameters };
  const metrics = Object.entries(report?.metrics ?? spec.metrics ?? {});
  return [
    head(
      `${model}@${version}`,
      [`${spec.algorithm}, created ${ago(createdAtMicros)} by ${createdBy}. `, lineageLink('model', `${model}@${version}`)],
      breadcrumbs,
    ),
    origin(found, []),
    pair(
      card(
        'Metrics',
        evaluatedOn(spec, report),
        facts(Object.fromEntries(metrics.map(([name, value]) => [name, measure(value)]))),
      ),
      ...(report ? reportCards(report) : []),
    ),
    list(report?.slices).length > 0 && card('Worst slices', slices(report.slices.slice(0, 12))),
    pair(
      card(
        'Inputs',
        spec.service ? `from feature service ${spec.service}` : 'sent with each request',
        chips(list(spec.signature).map(({ name, kind }) => [input(name), ' ', quiet(word(kind, 'FEATURE_KIND_'))])),
      ),
      card(
        'Artifacts',
        table(list(spec.artifacts), {
          file: ({ name }) => name,
          '#size': (artifact) => bytes(artifact.bytes),
          'SHA-256': ({ sha256 }) => h('code', { title: sha256 }, sha256.slice(0, 12)),
        }),
      ),
      Object.keys(settings).length > 0 && card('Hyperparameters', facts(settings)),
    ),
  ];
}

/**
 * Cards for the available parts of a model report.
 * @param {any} report
 */
function reportCards(report) {
  const [importance, calibration] = [list(report.importance), list(report.calibration)];
  const most = Math.max(...importance.map(({ meanAmount }) => number(meanAmount)));
  const lossCurves = [losses('training', list(report.learntLosses)), losses('validation', list(report.heldOutLosses))];
  const predicted = calibration.flatMap(({ bins }) => list(bins).map((bin) => number(bin.predicted)));
  const ideal = [Math.min(...predicted), Math.max(...predicted)];
  return [
    importance.length > 0 &&
      card(
        'Feature importance',
        'mean absolute contribution',
        h(
          'ul.shares',
          importance
            .slice(0, 12)
            .map(({ feature, meanAmount }) => [nameOf(feature), meanAmount])
            .map(([feature, meanAmount]) =>
              h('li', h('span', { title: feature }, feature), bar(number(meanAmount) / most), h('small', measure(meanAmount))),
            ),
        ),
      ),
    lossCurves[0].points.length > 0 &&
      card(
        'Training curve',
        'loss after each step',
        lines(
          'Loss after each step',
          lossCurves.filter(({ points }) => points.length),
        ),
      ),
    calibration.length > 0 &&
      card(
        'Calibration',
        'observed versus predicted',
        lines('Calibration', [
          ...calibration.slice(0, 4).map(({ class: name, bins }) => ({
            name: name || 'observed',
            points: /** @type {[number, number][]} */ (
              list(bins).map(({ predicted, observed }) => [number(predicted), number(observed)])
            ),
          })),
          { name: 'ideal', points: ideal.map((value) => [value, value]), color: GRAY },
        ]),
      ),
  ];
}

/** @param {any[]} found */
const slices = (found) =>
  table(found, {
    feature: ({ feature }) => nameOf(feature),
    value: ({ value }) => value ?? 'missing',
    '#rows': ({ rows }) => count(rows),
    ...Object.fromEntries(
      Object.keys(found[0].metrics ?? {}).map((name) => [`#${name}`, ({ metrics }) => measure(metrics?.[name] ?? NaN)]),
    ),
  });
