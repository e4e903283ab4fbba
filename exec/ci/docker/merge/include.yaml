include: ["${UNSET:-compose}.yaml"]
