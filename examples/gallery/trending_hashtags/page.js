// Draws the newest ranking of each language, and the places of the last five minutes.

function draw(records) {
  const tags = [...new Set(records.flatMap(([, { top }]) => top.map(([tag]) => tag)))].sort();
  const languages = [...new Set(records.map(([language]) => language))].sort();
  return languages.flatMap(language => {
    const all = records.filter(record => record[0] === language).map(([, trends]) => trends);
    const now = all.reduce((newest, trends) => trends.until_ms > newest.until_ms ? trends : newest);
    const points = all.flatMap(({ until_ms, top }) => top.map(([tag, posts]) => ({ tag, posts, second: (until_ms - now.until_ms) / 1000 })))
      .filter(({ second }) => second >= -300);
    const most = Math.ceil(1.1 * Math.max(...points.map(({ posts }) => posts)) / 20) * 20;
    const history = plot("Posts per minute of the top hashtags", { x: [-300, 0], y: [0, most], width: 800, height: 280 }, (x, y) =>
      points.map(point => {
        const [own, paint] = [points.filter(({ tag }) => tag === point.tag), color(tags.indexOf(point.tag))];
        const [cx, cy, before] = [x(point.second), y(point.posts), own.find(({ second }) => second === point.second - 10)];
        const isPeak = point === own.reduce((peak, other) => other.posts > peak.posts ? other : peak);
        return [
          svg("circle", { cx, cy, r: 3, fill: paint }),
          before ? svg("line", { x1: x(before.second), y1: y(before.posts), x2: cx, y2: cy, stroke: paint, "stroke-width": 2 }) : [],
          isPeak ? svg("text", { x: cx, y: cy - 8, "text-anchor": "middle" }, `#${point.tag}`) : [],
        ];
      }));
    return [
      card(`${language}: posts per minute, in the last 300 seconds`, "wide", history),
      card(`${language}: the last minute`, "narrow", table(["hashtag", "posts"], now.top.map(([tag, posts]) => [`#${tag}`, posts])),
        html("p", {}, `About ${short(now.authors)} authors have used hashtags.`)),
    ];
  });
}
